package dnsprovidertest

import (
	"encoding/json"
	"net/http"
	"strconv"
	"sync"
)

// pageSize is small so that every client has to request several pages.
const pageSize = 2

// An API is the part that the mocks share. It serializes requests, checks the token and injects
// failures.
type API struct {
	mux     *http.ServeMux
	failure func(w http.ResponseWriter, r *http.Request, status int) // writes the provider's error

	mu       sync.Mutex
	token    string
	status   int
	skip     int
	requests int
}

// SetToken replaces the valid token.
func (a *API) SetToken(token string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.token = token
}

// FailAfter lets n more requests pass, and answers all later ones with an HTTP status. Status 0
// ends the failure.
func (a *API) FailAfter(n, status int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.skip = n
	a.status = status
}

// Requests returns the number of requests so far.
func (a *API) Requests() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.requests
}

func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.requests++
	a.skip--
	switch failing := a.status != 0 && a.skip < 0; {
	case failing && a.status == http.StatusBadGateway: // from a proxy in front of the API
		http.Error(w, "<html>Bad Gateway</html>", a.status)
	case failing:
		a.failure(w, r, a.status)
	case r.Header.Get("Authorization") != "Bearer "+a.token:
		a.failure(w, r, http.StatusUnauthorized)
	default:
		a.mux.ServeHTTP(w, r)
	}
}

type object = map[string]any

func reply(w http.ResponseWriter, status int, body object) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the client reports a truncated response
}

// paginate returns the page that a request selects, its number, and the number of pages.
func paginate[T any](r *http.Request, all []T) (items []T, page, pages int) {
	page, _ = strconv.Atoi(r.FormValue("page")) // the default is 1
	page = max(page, 1)
	return append([]T{}, all[min((page-1)*pageSize, len(all)):min(page*pageSize, len(all))]...), page, (len(all) + pageSize - 1) / pageSize
}
