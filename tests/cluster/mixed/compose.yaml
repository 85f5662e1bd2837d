x-store: &store
  image: shop.example/python:3
  expose: [8000]

services:
  etcd:
    image: shop.example/etcd:3
    command: >-
      etcd --data-dir /data/etcd --heartbeat-interval 20 --election-timeout 100
      --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd:2379
    expose: [2379]
    volumes: ["etcd:/data"]
  cache:
    image: shop.example/redis:7
    entrypoint: [sh, /start_cache.sh]
    expose: [6379]
    volumes: ["cache:/data", "./start_cache.sh:/start_cache.sh:ro"]
  store1:
    <<: *store
    command: python /store.py store1 0.0.0.0:8000 /data etcd=etcd:2379 cache=cache:6379 store2=store2:8000 store3=store3:8000
    volumes: ["store1:/data", "./store.py:/store.py:ro"]
  store2:
    <<: *store
    command: python /store.py store2 0.0.0.0:8000 /data etcd=etcd:2379 cache=cache:6379 store1=store1:8000 store3=store3:8000
    volumes: ["store2:/data", "./store.py:/store.py:ro"]
  store3:
    <<: *store
    command: python /store.py store3 0.0.0.0:8000 /data etcd=etcd:2379 cache=cache:6379 store1=store1:8000 store2=store2:8000
    volumes: ["store3:/data", "./store.py:/store.py:ro"]

volumes: {etcd: {}, cache: {}, store1: {}, store2: {}, store3: {}}
