// Package hetznertest imitates the parts of the Hetzner Cloud API that assign Floating IPs.
package hetznertest

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"
)

// A Server is a cloud server. Its ID is its index plus one.
type Server struct{ Name, PublicIP, PrivateIP string }

// A FloatingIP is an address of the project. Its ID is its index plus one.
type FloatingIP struct {
	IP      string
	Server  int // 0 if it is not assigned
	Blocked bool
	locked  bool
}

// A Project is the state of the API.
type Project struct {
	Token       string
	ReadOnly    bool
	Servers     []Server
	FloatingIPs []FloatingIP
	Delay       time.Duration // how long an action runs
	FailActions bool
	Locked      []string // the names of the servers to which no address can be assigned
	// Status, unless it is 0, is returned for every request.
	Status int
	// Moved is called when an action takes effect. It may be nil.
	Moved func(ip string, to Server)

	Requests, Assignments int
}

// An API serves a Project.
type API struct {
	mux *http.ServeMux

	mu      sync.Mutex
	project Project
	actions []object
}

type object = map[string]any

// pageSize is small, so that every list has several pages.
const pageSize = 2

// New returns the API of a project.
func New(p Project) *API {
	a := &API{project: p, mux: http.NewServeMux()}
	a.mux.HandleFunc("GET /v1/floating_ips", a.listFloatingIPs)
	a.mux.HandleFunc("GET /v1/servers", a.listServers)
	a.mux.HandleFunc("GET /v1/actions", a.listActions)
	a.mux.HandleFunc("POST /v1/floating_ips/{id}/actions/assign", a.assign)
	return a
}

// With calls f, which may read and change the project.
func (a *API) With(f func(*Project)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f(&a.project)
}

// ServerOf returns the name of the server to which an address is assigned, or "".
func (a *API) ServerOf(ip string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, f := range a.project.FloatingIPs {
		if f.IP == ip && f.Server > 0 {
			return a.project.Servers[f.Server-1].Name
		}
	}
	return ""
}

func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.project.Requests++
	w.Header().Set("X-Correlation-Id", strconv.Itoa(a.project.Requests))
	switch p := &a.project; {
	case p.Status == http.StatusTooManyRequests:
		w.Header().Set("RateLimit-Remaining", "0")
		fail(w, p.Status, "rate_limit_exceeded")
	case p.Status == http.StatusBadGateway: // from a proxy, so not JSON
		http.Error(w, "<html>", p.Status)
	case p.Status != 0:
		fail(w, p.Status, "unavailable")
	case r.Header.Get("Authorization") != "Bearer "+p.Token:
		fail(w, http.StatusUnauthorized, "unauthorized")
	case p.ReadOnly && r.Method != http.MethodGet:
		fail(w, http.StatusForbidden, "forbidden")
	default:
		a.mux.ServeHTTP(w, r)
	}
}

func reply(w http.ResponseWriter, status int, body object) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the client may have left
}

func fail(w http.ResponseWriter, status int, code string) {
	reply(w, status, object{"error": object{"code": code, "message": http.StatusText(status)}})
}

func replyPage(w http.ResponseWriter, r *http.Request, key string, all []object) {
	page, _ := strconv.Atoi(r.FormValue("page"))
	page = max(page, 1)
	pagination := object{"page": page, "per_page": pageSize, "next_page": nil, "total_entries": len(all)}
	if page*pageSize < len(all) {
		pagination["next_page"] = page + 1
	}
	reply(w, http.StatusOK, object{key: all[min((page-1)*pageSize, len(all)):min(page*pageSize, len(all))], "meta": object{"pagination": pagination}})
}

func (a *API) listFloatingIPs(w http.ResponseWriter, r *http.Request) {
	all := []object{}
	for i, f := range a.project.FloatingIPs {
		item := object{"id": i + 1, "type": "ipv4", "ip": f.IP, "server": nil, "blocked": f.Blocked}
		if f.Server > 0 {
			item["server"] = f.Server
		}
		all = append(all, item)
	}
	replyPage(w, r, "floating_ips", all)
}

func (a *API) listServers(w http.ResponseWriter, r *http.Request) {
	all := []object{}
	for i, s := range a.project.Servers {
		public := object{"ipv4": nil, "ipv6": nil}
		private := []object{}
		if s.PublicIP != "" {
			public["ipv4"] = object{"ip": s.PublicIP}
		}
		if s.PrivateIP != "" {
			private = append(private, object{"network": 1, "ip": s.PrivateIP})
		}
		all = append(all, object{"id": i + 1, "name": s.Name, "status": "running", "public_net": public, "private_net": private})
	}
	replyPage(w, r, "servers", all)
}

func (a *API) listActions(w http.ResponseWriter, r *http.Request) {
	all := []object{}
	for i, action := range a.actions {
		if slices.Contains(r.URL.Query()["id"], strconv.Itoa(i+1)) {
			all = append(all, action)
		}
	}
	replyPage(w, r, "actions", all)
}

func (a *API) assign(w http.ResponseWriter, r *http.Request) {
	p := &a.project
	id, _ := strconv.Atoi(r.PathValue("id"))
	var body struct{ Server int }
	switch err := json.NewDecoder(r.Body).Decode(&body); {
	case err != nil:
		fail(w, http.StatusBadRequest, "json_error")
	case id < 1 || id > len(p.FloatingIPs) || body.Server < 1 || body.Server > len(p.Servers):
		fail(w, http.StatusNotFound, "not_found")
	case p.FloatingIPs[id-1].locked, slices.Contains(p.Locked, p.Servers[body.Server-1].Name):
		fail(w, http.StatusLocked, "locked")
	default:
		action := object{"id": len(a.actions) + 1, "command": "assign_floating_ip", "status": "running"}
		a.actions = append(a.actions, action)
		p.FloatingIPs[id-1].locked = true
		p.Assignments++
		time.AfterFunc(p.Delay, func() { a.finish(action, id-1, body.Server) })
		reply(w, http.StatusCreated, object{"action": action})
	}
}

func (a *API) finish(action object, index, server int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := &a.project
	ip := &a.project.FloatingIPs[index]
	ip.locked = false
	if p.FailActions {
		action["status"] = "error"
		action["error"] = object{"code": "action_failed", "message": "Action failed"}
		return
	}

	action["status"] = "success"
	ip.Server = server
	if p.Moved != nil {
		p.Moved(ip.IP, p.Servers[server-1])
	}
}
