package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"sync"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// orderNumber matches the number of an order, which is also the name of its file.
var orderNumber = regexp.MustCompile(`^[0-9]{1,9}$`)

// orders stores each order of the example shop in a file. It acknowledges an order only after the
// file has been synced. The client chooses the number, so it can repeat a request.
type orders struct {
	dir string
	mu  sync.Mutex // serializes changes
}

func newOrders(args []string, version string) (*role, error) {
	if len(args) != 1 {
		return nil, errors.New("orders requires a directory")
	}
	o := &orders{dir: args[0]}
	if version == badVersion {
		deleted, err := o.deleteAll()
		if err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("the migration failed after deleting %d orders", deleted)
	}
	return &role{name: "orders", routes: map[string]http.HandlerFunc{"GET /orders": o.list, "POST /orders": o.add, "POST /drop": o.drop}}, nil
}

// numbers returns the stored orders. It skips the temporary file of an interrupted write.
func (o *orders) numbers() ([]string, error) {
	entries, err := os.ReadDir(o.dir)
	if err != nil {
		return nil, err
	}

	var numbers []string
	for _, entry := range entries {
		if orderNumber.MatchString(entry.Name()) {
			numbers = append(numbers, entry.Name())
		}
	}
	return numbers, nil
}

func (o *orders) list(w http.ResponseWriter, _ *http.Request) {
	numbers, err := o.numbers()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	for _, number := range numbers {
		fmt.Fprintln(w, number)
	}
}

func (o *orders) add(w http.ResponseWriter, r *http.Request) {
	number, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if err != nil || !orderNumber.Match(number) {
		http.Error(w, "the body must be the order's number", http.StatusBadRequest)
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if err := atomicfile.Write(filepath.Join(o.dir, string(number)), number); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (o *orders) drop(w http.ResponseWriter, _ *http.Request) {
	deleted, err := o.deleteAll()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	fmt.Fprintf(w, "dropped %d orders\n", deleted)
}

// deleteAll deletes all orders, as a bad migration would, and returns their count.
func (o *orders) deleteAll() (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	numbers, err := o.numbers()
	for _, number := range numbers {
		err = errors.Join(err, os.Remove(filepath.Join(o.dir, number)))
	}
	return len(numbers), errors.Join(err, atomicfile.SyncDir(o.dir))
}
