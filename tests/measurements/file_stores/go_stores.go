// Serves one Go library that keeps keys in files: `go_stores NAME PORT`.
// Each function opens its library in the current directory, with the safest settings that its manual offers.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	"github.com/akrylysov/pogreb"
	"github.com/dgraph-io/badger/v4"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"
	"github.com/tidwall/buntdb"
	"github.com/tidwall/wal"
	"go.etcd.io/bbolt"
)

type items = map[string]string

type store struct {
	put     func(key, value []byte) error
	readAll func(found items) error
	compact func() error
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "Error:", err)
		os.Exit(1)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func openBbolt() store {
	db, name := must(bbolt.Open("data.db", 0o600, nil)), []byte("items")
	check(db.Update(func(tx *bbolt.Tx) error { _, err := tx.CreateBucketIfNotExists(name); return err }))
	return store{
		put: func(key, value []byte) error {
			return db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(name).Put(key, value) })
		},
		readAll: func(found items) error {
			return db.View(func(tx *bbolt.Tx) error {
				return tx.Bucket(name).ForEach(func(k, v []byte) error { found[string(k)] = string(v); return nil })
			})
		},
	}
}

func openBuntdb() store {
	db := must(buntdb.Open("data.db"))
	check(db.SetConfig(buntdb.Config{SyncPolicy: buntdb.Always}))
	return store{
		put: func(key, value []byte) error {
			return db.Update(func(tx *buntdb.Tx) error {
				_, _, err := tx.Set(string(key), string(value), nil)
				return err
			})
		},
		readAll: func(found items) error {
			return db.View(func(tx *buntdb.Tx) error {
				return tx.Ascend("", func(k, v string) bool { found[k] = v; return true })
			})
		},
		compact: db.Shrink,
	}
}

func openBadger() store {
	options := badger.DefaultOptions("data").WithSyncWrites(true).WithValueLogFileSize(1 << 20)
	db := must(badger.Open(options.WithMemTableSize(1 << 20).WithValueThreshold(1 << 10)))
	return store{
		put: func(key, value []byte) error {
			return db.Update(func(tx *badger.Txn) error { return tx.Set(key, value) })
		},
		readAll: func(found items) error {
			return db.View(func(tx *badger.Txn) error {
				it := tx.NewIterator(badger.DefaultIteratorOptions)
				defer it.Close()
				for it.Rewind(); it.Valid(); it.Next() {
					found[string(it.Item().Key())] = string(must(it.Item().ValueCopy(nil)))
				}
				return nil
			})
		},
	}
}

func openGoleveldb() store {
	db := must(leveldb.OpenFile("data", nil))
	return store{
		put: func(key, value []byte) error { return db.Put(key, value, &opt.WriteOptions{Sync: true}) },
		readAll: func(found items) error {
			it := db.NewIterator(nil, nil)
			defer it.Release()
			for it.Next() {
				found[string(it.Key())] = string(it.Value())
			}
			return it.Error()
		},
		compact: func() error { return db.CompactRange(util.Range{}) },
	}
}

func openPogreb() store {
	db := must(pogreb.Open("data", &pogreb.Options{BackgroundSyncInterval: -1}))
	return store{
		put: db.Put,
		readAll: func(found items) error {
			for it := db.Items(); ; {
				k, v, err := it.Next()
				if err == pogreb.ErrIterationDone {
					return nil
				} else if err != nil {
					return err
				}
				found[string(k)] = string(v)
			}
		},
	}
}

func openWal() store {
	log := must(wal.Open("data", &wal.Options{SegmentSize: 1 << 14}))
	return store{
		put: func(key, value []byte) error {
			return log.Write(must(log.LastIndex())+1, fmt.Appendf(nil, "%s=%s", key, value))
		},
		readAll: func(found items) error {
			for index := uint64(1); index <= must(log.LastIndex()); index++ {
				key, value, _ := strings.Cut(string(must(log.Read(index))), "=")
				found[key] = value
			}
			return nil
		},
	}
}

func main() {
	opened := map[string]func() store{
		"bbolt": openBbolt, "buntdb": openBuntdb, "badger": openBadger, "goleveldb": openGoleveldb,
		"pogreb": openPogreb, "wal": openWal,
	}[os.Args[1]]()
	check(http.ListenAndServe("127.0.0.1:"+os.Args[2], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		found := items{}
		if r.Method == "PUT" {
			check(opened.put([]byte(r.URL.Path[1:]), must(io.ReadAll(r.Body))))
		} else if r.Method == "GET" {
			check(opened.readAll(found))
		} else if opened.compact != nil {
			check(opened.compact())
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(found)
	})))
}
