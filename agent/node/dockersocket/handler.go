package dockersocket

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// A route answers GET and HEAD for one path.
type route func(w http.ResponseWriter, r *http.Request, v *view)

func (s *socket) handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(s.requests.Reserve().Delay()) // short, because the connections are limited
		extendWriteDeadline(w)
		w.Header().Set("Api-Version", apiVersion)
		w.Header().Set("Ostype", "linux")

		path := withoutVersion(r.URL.Path)
		answer := s.routeOf(path)
		reads := r.Method == http.MethodGet || r.Method == http.MethodHead
		if answer == nil || !reads {
			s.noteRefusal(r)
			w.Header().Set("Connection", "close") // do not wait for a body
			writeError(w, http.StatusForbidden, fmt.Errorf("%s %s is not allowed: this is skein's read-only discovery socket, "+
				"which only describes containers and networks; it is not a Docker engine", r.Method, path))
			return
		}

		v := s.view.Load()
		switch {
		case v.err == nil:
			answer(w, r, v)
		case !errors.Is(v.err, errNoListing):
			writeError(w, http.StatusInternalServerError, v.err)
		case s.cfg.Replica.Synced():
			writeError(w, http.StatusForbidden, errNotGranted(s.sandbox.Namespace))
		default:
			writeError(w, http.StatusServiceUnavailable, errors.New("this node has not received the list of services yet"))
		}
	})
}

func (s *socket) noteRefusal(r *http.Request) {
	if s.cfg.Refused != nil {
		s.cfg.Refused(s.sandbox.Pod, r.Method+" "+withoutVersion(r.URL.Path))
	}
}

// withoutVersion removes a prefix such as /v1.24.
func withoutVersion(path string) string {
	rest, versioned := strings.CutPrefix(path, "/v1.")
	minor, rest, _ := strings.Cut(rest, "/")
	if _, err := strconv.ParseUint(minor, 10, 8); !versioned || err != nil {
		return path
	}
	return "/" + rest
}

// routeOf returns nil for a path that the socket does not serve.
func (s *socket) routeOf(path string) route {
	switch path {
	case "/_ping":
		return ping
	case "/version":
		return func(w http.ResponseWriter, _ *http.Request, _ *view) { writeJSON(w, versionDocument()) }
	case "/info":
		return func(w http.ResponseWriter, _ *http.Request, v *view) { writeJSON(w, v.info(s.cfg.Node, s.machine())) }
	case "/events":
		return s.streamEvents
	case "/containers/json":
		return listContainers
	case "/networks", "/networks/":
		return listNetworks
	}

	switch parts := strings.Split(strings.TrimPrefix(path, "/"), "/"); {
	case len(parts) == 3 && parts[0] == "containers" && parts[1] != "":
		return s.containerRouteOf(parts[1], parts[2])
	case len(parts) == 2 && parts[0] == "networks":
		return func(w http.ResponseWriter, _ *http.Request, v *view) { inspectNetwork(w, v, parts[1]) }
	}
	return nil
}

// containerRouteOf is like routeOf for /containers/REF/CALL.
func (s *socket) containerRouteOf(ref, call string) route {
	var answer func(http.ResponseWriter, *http.Request, *entry)
	switch call {
	case "json":
		answer = func(w http.ResponseWriter, _ *http.Request, e *entry) { writeJSON(w, e.details()) }
	case "stats":
		answer = s.sendStats
	case "logs":
		answer = s.sendLogs
	default:
		return nil
	}

	return func(w http.ResponseWriter, r *http.Request, v *view) {
		e := cmp.Or(s.ownEntry(v, ref), v.find(ref))
		if e == nil {
			writeError(w, http.StatusNotFound, errors.New("No such container: "+ref)) // clients match Docker's text
			return
		}
		answer(w, r, e)
	}
}

func ping(w http.ResponseWriter, _ *http.Request, _ *view) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Swarm", "inactive")
	_, _ = io.WriteString(w, "OK") // the client may have left
}

func listContainers(w http.ResponseWriter, r *http.Request, v *view) {
	f, err := parseFilters(r, "health", "id", "label", "name", "network", "status")
	if err != nil {
		writeError(w, http.StatusBadRequest, err)
		return
	}
	all := isTrue(r.URL.Query().Get("all")) || len(f["status"]) > 0

	list := newArrayWriter(w)
	defer list.end()
	for _, e := range v.entries {
		if !e.running && !all {
			continue
		}

		hasState := f.is("status", e.state()) && f.is("health", cmp.Or(string(e.health), "none"))
		isNamed := f.hasID(e.id) && f.hasName(e.name(), "/"+e.name())
		if hasState && isNamed && f.match("network", e.isOn) && f.hasLabels(e.labels()) {
			list.add(e.summary())
		}
	}
}

func isTrue(value string) bool {
	return !slices.Contains([]string{"", "0", "no", "false", "none"}, strings.ToLower(value))
}

// ownEntry returns the caller's own container if ref is its host name, and otherwise nil. In Docker the
// host name is a prefix of the ID, and caddy-docker-proxy finds its networks by it.
func (s *socket) ownEntry(v *view, ref string) *entry {
	if ref != s.sandbox.Hostname {
		return nil
	}
	row, ok := s.cfg.Replica.Store().Get(state.Key{Kind: object.KindPod, Namespace: s.sandbox.Namespace, Name: s.sandbox.Name})
	if !ok {
		return nil
	}
	pod, err := object.Meta(row)
	if err != nil {
		return nil // the Pod's worker reports the error
	}

	for _, e := range v.entries {
		if e.namespace == s.sandbox.Namespace && e.workload == pod.GetLabels()[release.LabelService] {
			return e
		}
	}
	return nil
}

func listNetworks(w http.ResponseWriter, r *http.Request, v *view) {
	f, err := parseFilters(r, "driver", "id", "name", "scope")
	if err != nil {
		writeError(w, http.StatusBadRequest, err)
		return
	}

	list := newArrayWriter(w)
	defer list.end()
	for _, name := range v.networks() {
		if f.hasName(name) && f.hasID(networkID(name)) && f.is("driver", networkDriver(name)) && f.is("scope", "local") {
			list.add(networkSummary(name))
		}
	}
}

func inspectNetwork(w http.ResponseWriter, v *view, ref string) {
	const shortID = 12
	for _, name := range v.networks() {
		isID := len(ref) >= shortID && strings.HasPrefix(networkID(name), ref)
		if name == ref || isID {
			writeJSON(w, v.networkDetails(name))
			return
		}
	}
	writeError(w, http.StatusNotFound, fmt.Errorf("network %s not found", ref))
}

func extendWriteDeadline(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout)) // it fails only on a closed connection
}

func writeJSON(w http.ResponseWriter, d document) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(d) // the client may have left
}

func writeError(w http.ResponseWriter, status int, err error) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	writeJSON(w, document{"message": err.Error()})
}

// An arrayWriter sends a JSON array item by item, so that a slow client holds only one of them.
type arrayWriter struct {
	w         io.Writer
	separator string
	err       error // the client has left
}

func newArrayWriter(w http.ResponseWriter) *arrayWriter {
	w.Header().Set("Content-Type", "application/json")
	_, err := io.WriteString(w, "[")
	return &arrayWriter{w: w, err: err}
}

func (a *arrayWriter) add(item document) {
	if a.err != nil {
		return
	}

	text, _ := json.Marshal(item) // strings and numbers always encode
	_, a.err = a.w.Write(append([]byte(a.separator), text...))
	a.separator = ","
}

func (a *arrayWriter) end() { _, a.err = io.WriteString(a.w, "]\n") }
