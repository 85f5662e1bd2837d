// This program crashes in the way that its argument names.
package main

import (
	"os"
	"runtime/debug"
	"sync"
)

func main() {
	switch os.Args[1] {
	case "panic":
		panic("the log has a gap at index 7")
	case "nil":
		var missing *int
		println(*missing)
	case "goroutines":
		debug.SetTraceback("all")
		for i := 0; i < 2000; i++ {
			go func() { select {} }()
		}
		panic("with many stacks")
	case "fatal":
		var lock sync.Mutex
		lock.Unlock()
	}
}
