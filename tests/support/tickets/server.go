// The same as server.c. With "collects", it collects garbage only while a request is in progress. A
// collection that had begun before a thread was held would be past the places at which it ends the hold.
package main

import (
	"fmt"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

var (
	lock sync.Mutex
	last int

	begun, ended int64
)

//go:noinline
func next_ticket() int {
	lock.Lock()
	ticket := last + 1
	if os.Args[4] == "racy" {
		lock.Unlock() // the window
		lock.Lock()
	}
	last = ticket
	lock.Unlock()
	return ticket
}

func serve(client net.Conn) {
	defer client.Close()
	for request := make([]byte, 1); ; {
		if _, err := client.Read(request); err != nil {
			return
		}
		atomic.AddInt64(&begun, 1)
		ticket := next_ticket()
		atomic.AddInt64(&ended, 1)
		fmt.Fprintln(client, ticket)
	}
}

func collect() {
	for {
		time.Sleep(30 * time.Millisecond)
		if atomic.LoadInt64(&begun) > atomic.LoadInt64(&ended) {
			runtime.GC()
		}
	}
}

func main() {
	door, err := net.Listen("tcp", net.JoinHostPort(os.Args[1], os.Args[2]))
	if err != nil {
		os.Exit(1)
	}
	if os.Args[4] == "collects" {
		runtime.GOMAXPROCS(8) // or else the held threads may leave none to the collector
		go collect()
	}
	for {
		if client, err := door.Accept(); err == nil {
			go serve(client)
		}
	}
}
