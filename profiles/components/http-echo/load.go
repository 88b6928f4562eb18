package main

import (
	"context"
	"fmt"
	"net/http"
	"runtime"
	"time"
)

const (
	watchInterval = 200 * time.Millisecond
	// Longer than a lab's busy machines need, and shorter than the first repetition of a DNS query.
	watchTimeout = 3 * time.Second
	spinners     = 8
)

// watch asks DNS and the URL again and again, each time with a new connection. A line has the
// start of a request in Unix milliseconds, and "ok" or the error.
func watch(url string) {
	http.DefaultTransport.(*http.Transport).DisableKeepAlives = true
	for range time.Tick(watchInterval) {
		go func() {
			start := time.Now()
			ctx, cancel := context.WithTimeout(context.Background(), watchTimeout)
			defer cancel()
			outcome := "ok"
			if _, _, err := fetch(ctx, url); err != nil {
				outcome = err.Error()
			}
			fmt.Println(start.UnixMilli(), outcome)
		}()
	}
}

func spin() {
	runtime.GOMAXPROCS(spinners)
	for range spinners {
		go func() {
			for {
				runtime.Gosched()
			}
		}()
	}
	select {}
}
