package main

import (
	"errors"
	"io"
	"net/http"
)

// shop is the web server of the example shop. It has no state, and forwards orders to the server
// that stores them.
type shop struct {
	ordersURL string
	client    *http.Client
}

func newShop(args []string) (*role, error) {
	if len(args) != 1 {
		return nil, errors.New("shop requires the URL of the server that stores its orders")
	}
	s := &shop{ordersURL: args[0] + "/orders", client: newClient(attemptTimeout)}
	return s.role(), nil
}

func (s *shop) role() *role {
	return &role{name: "shop", routes: map[string]http.HandlerFunc{"GET /orders": s.forward, "POST /orders": s.forward}}
}

// forward does not retry, so that a client sees every outage.
func (s *shop) forward(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	res, err := doRequest(r.Context(), s.client, r.Method, s.ordersURL, body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	w.WriteHeader(res.status)
	_, _ = w.Write(res.body) // the client may have disconnected
}
