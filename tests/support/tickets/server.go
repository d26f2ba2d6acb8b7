// The same as server.c. With "collects", it collects garbage after each pause of a few milliseconds.
package main

import (
	"fmt"
	"net"
	"os"
	"runtime"
	"sync"
	"time"
)

var (
	lock sync.Mutex
	last int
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
		fmt.Fprintln(client, next_ticket())
	}
}

func main() {
	door, err := net.Listen("tcp", net.JoinHostPort(os.Args[1], os.Args[2]))
	if err != nil {
		os.Exit(1)
	}
	go func() {
		for os.Args[4] == "collects" {
			time.Sleep(5 * time.Millisecond)
			runtime.GC()
		}
	}()
	for {
		if client, err := door.Accept(); err == nil {
			go serve(client)
		}
	}
}
