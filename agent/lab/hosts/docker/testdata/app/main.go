// Command app is the web application of the projects that tests move between Docker and skein. It
// writes each order to all stores in $STORES: directories, postgres://HOST and redis://HOST.
//
// The version "bad" deletes all orders when it starts, and its front page fails.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

type app struct {
	title   string
	version string
	stores  map[string]store
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	version, err := os.ReadFile("/etc/version")
	if err != nil {
		return err
	}
	a := &app{title: os.Getenv("TITLE"), version: strings.TrimSpace(string(version)), stores: map[string]store{}}
	for name := range strings.FieldsSeq(os.Getenv("STORES")) {
		a.stores[name] = newStore(name)
		if a.version == "bad" {
			log.Printf("cleared %s: %v", name, a.stores[name].clear())
		}
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", a.frontPage)
	mux.HandleFunc("GET /version", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, a.version) })
	mux.HandleFunc("GET /orders", a.listOrders)
	mux.HandleFunc("POST /orders/{id}", a.addOrder)
	mux.HandleFunc("/auth", authenticate)
	server := &http.Server{Addr: ":8080", Handler: mux, ReadHeaderTimeout: time.Minute}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.Background())
	}
}

func (a *app) frontPage(w http.ResponseWriter, _ *http.Request) {
	if a.version == "bad" {
		http.Error(w, "the migration has failed", http.StatusInternalServerError)
		return
	}
	for _, s := range a.stores {
		if _, err := s.list(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	fmt.Fprintf(w, "<html><title>%s</title>Version %s</html>\n", a.title, a.version)
}

func (a *app) listOrders(w http.ResponseWriter, _ *http.Request) {
	orders := map[string][]string{}
	for name, s := range a.stores {
		ids, err := s.list()
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		orders[name] = ids
	}
	_ = json.NewEncoder(w).Encode(orders) // the client may have left
}

func (a *app) addOrder(w http.ResponseWriter, r *http.Request) {
	id, err := strconv.Atoi(r.PathValue("id"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	for _, s := range a.stores {
		if err := s.add(id); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	w.WriteHeader(http.StatusCreated)
}

// authenticate answers a proxy's forward authentication.
func authenticate(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Cookie") != "session=owner" {
		http.Error(w, "log in first", http.StatusUnauthorized)
	}
}
