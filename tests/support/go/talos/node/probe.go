package main

import (
	"context"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// probe responds to /dns and /service with whether those work from its pod, and to / with success.
func probe() {
	const timeout = 2 * time.Second
	check := func(path string, try func(context.Context) error) {
		http.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			ctx, cancel := context.WithTimeout(r.Context(), timeout)
			defer cancel()
			if err := try(ctx); err != nil {
				http.Error(w, err.Error(), http.StatusBadGateway)
			}
		})
	}
	check("/dns", func(ctx context.Context) error {
		_, err := net.DefaultResolver.LookupIP(ctx, "ip4", "kubernetes.default.svc.cluster.local.")
		return err
	})
	client := http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	check("/service", func(context.Context) error {
		response, err := client.Head("http://" + os.Getenv("WEB_SERVICE_HOST"))
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
	// /connect?to=HOST:PORT tests a network policy.
	http.HandleFunc("/connect", func(w http.ResponseWriter, r *http.Request) {
		connection, err := net.DialTimeout("tcp", r.FormValue("to"), timeout)
		result := "blocked"
		if err == nil {
			result = "open"
			must(connection.Close())
		}
		respond([]byte(result))(w, r)
	})
	http.Handle("/", respond([]byte("ok")))
	go func() { must(http.ListenAndServe(":8099", nil)) }()

	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	<-stop
	// Nodes keep sending requests until they have seen the pod's deletion.
	time.Sleep(3 * time.Second)
}
