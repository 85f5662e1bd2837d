FROM shop.example/python:3
WORKDIR /app
COPY web.py worker.py ./
EXPOSE 8000
CMD ["python", "web.py"]
