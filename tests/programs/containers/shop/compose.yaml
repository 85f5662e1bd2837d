# A shop: the web service takes orders, the worker writes them into the database.
services:
  web:
    build: .
    ports:
      - "8080:8000"
    env_file: shop.env
    depends_on:
      redis:
        condition: service_started
      db:
        condition: service_healthy

  worker:
    build: .
    command: python worker.py
    env_file: shop.env
    restart: unless-stopped
    depends_on:
      db:
        condition: service_healthy

  redis:
    image: ${REGISTRY:-shop.example}/redis:7
    command: redis-server --save "" --appendonly yes

  db:
    image: ${REGISTRY:-shop.example}/postgres:15
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: secret
      POSTGRES_DB: shop
    volumes:
      - orders:/var/lib/postgresql/data
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -U $$POSTGRES_USER -d $$POSTGRES_DB"]
      interval: 10s
      retries: 5

volumes:
  orders:
