package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"time"
)

const (
	connectInterval = 25 * time.Millisecond
	connectTimeout  = 5 * time.Second
)

// connect opens TCP connections to Services again and again, and asks DNS separately. A line has
// the Service or "dns", the start in Unix milliseconds, and whether the attempt succeeded in time.
func connect(services []string) {
	for _, service := range services {
		address, err := net.ResolveTCPAddr("tcp", service+address)
		if err != nil {
			log.Fatal(err)
		}
		go repeat(service, connectInterval, func(ctx context.Context) error {
			connection, err := new(net.Dialer).DialContext(ctx, "tcp", address.String())
			if err == nil {
				connection.Close()
			}
			return err
		})
	}
	repeat("dns", watchInterval, func(ctx context.Context) error {
		// A shared resolver would merge lookups that overlap.
		_, err := new(net.Resolver).LookupIP(ctx, "ip4", "kubernetes.default.svc.cluster.local.")
		return err
	})
}

func repeat(name string, interval time.Duration, attempt func(context.Context) error) {
	for range time.Tick(interval) {
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
			defer cancel()
			fmt.Println(name, time.Now().UnixMilli(), attempt(ctx) == nil)
		}()
	}
}
