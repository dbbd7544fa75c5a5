package main

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

func TestShopKeepsOrders(t *testing.T) {
	dir := t.TempDir()
	var net fakeNetwork
	net.put("web", handler((&shop{ordersURL: "http://db/orders", client: net.client()}).role()))

	startDB := func() {
		t.Helper()
		r, err := newOrders([]string{dir}, "v1")
		if err != nil {
			t.Fatal(err)
		}
		net.put("db", handler(r))
	}
	order := func(number string, want int) {
		t.Helper()
		if code, body := net.request(t, http.MethodPost, "http://web/orders", number); code != want {
			t.Errorf("order %q: got %d %q, want %d", number, code, body, want)
		}
	}
	expectOrders := func(when, want string) {
		t.Helper()
		if code, body := net.request(t, http.MethodGet, "http://web/orders", ""); code != http.StatusOK || body != want {
			t.Errorf("%s: the shop lists %d %q, want 200 %q", when, code, body, want)
		}
	}

	order("9", http.StatusBadGateway)
	startDB()
	order("1", http.StatusOK)
	order("2", http.StatusOK)
	order("2", http.StatusOK)
	order("../3", http.StatusBadRequest)

	interrupted := atomicfile.TempPath(filepath.Join(dir, "4"))
	if err := os.WriteFile(interrupted, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	startDB()
	expectOrders("after a restart", "1\n2\n")

	if _, body := net.request(t, http.MethodPost, "http://db/drop", ""); body != "dropped 2 orders\n" {
		t.Errorf("POST /drop returned %q, want 2 dropped orders", body)
	}
	expectOrders("after the drop", "")

	order("6", http.StatusOK)
	if _, err := newOrders([]string{dir}, badVersion); err == nil {
		t.Error("the bad version has started")
	}
	expectOrders("after the bad version", "")

	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	order("5", http.StatusInternalServerError)
}
