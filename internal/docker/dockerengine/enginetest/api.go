package enginetest

import (
	"archive/tar"
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

const apiVersion = "1.41"

// A statusError is a response with a status other than 500.
type statusError struct {
	status  int
	message string
}

func (e statusError) Error() string { return e.message }

func notFound(what, name string) error {
	return statusError{http.StatusNotFound, "No such " + what + ": " + name}
}

// A request is served with the Engine locked. Its body has been read.
type request struct {
	*http.Request
	body      []byte
	container *dockerengine.Container // if the path has one
}

// A route returns an archive, a value to encode as JSON, or nil.
type route struct {
	pattern string
	call    func(r request) string
	changes bool
	serve   func(r request) (any, error)
}

func named(verb string) func(request) string {
	return func(r request) string {
		if r.container != nil {
			return verb + " " + r.container.Name
		}
		return strings.TrimSpace(verb + " " + r.PathValue("name"))
	}
}

func (e *Engine) routes() []route {
	withField := func(verb string) func(request) string {
		return func(r request) string {
			var body struct{ Name string }
			_ = json.Unmarshal(r.body, &body) // serve reports the error
			return verb + " " + body.Name
		}
	}

	return []route{
		{"GET /info", named("info"), false, func(request) (any, error) { return e.info, nil }},
		{"GET /containers/json", named("list"), false, e.listContainers},
		{"GET /containers/{id}/json", named("inspect"), false, inspectContainer},
		{"GET /containers/{id}/top", named("top"), false, top},
		{"GET /containers/{id}/archive", named("read"), false, e.readArchive},
		{"PUT /containers/{id}/archive", named("write"), true, e.writeArchive},
		{"POST /containers/{id}/update", updateCall, true, e.update},
		{"POST /containers/{id}/start", named("start"), true, e.startContainer},
		{"POST /containers/{id}/stop", named("stop"), true, e.stopContainer},
		{"POST /containers/{id}/kill", killCall, true, e.kill},
		{"POST /containers/{id}/unpause", named("unpause"), true, e.unpause},
		{"POST /containers/{id}/exec", named("exec"), true, e.createExec},
		{"POST /exec/{name}/start", named("start-exec"), false, func(request) (any, error) { return nil, nil }},
		{"GET /exec/{name}/json", named("inspect-exec"), false, e.inspectExec},
		{"DELETE /containers/{id}", named("remove"), true, e.removeContainer},
		{"GET /volumes", named("volumes"), false, func(request) (any, error) { return map[string]any{"Volumes": e.volumes}, nil }},
		{"GET /volumes/{name}", named("volume"), false, e.inspectVolume},
		{"POST /volumes/create", withField("create-volume"), true, e.createVolume},
		{"GET /networks", named("networks"), false, func(request) (any, error) { return e.networks, nil }},
		{"GET /networks/{name}", named("network"), false, e.inspectNetwork},
		{"POST /networks/create", withField("create-network"), true, e.createNetwork},
		{"POST /networks/{name}/connect", named("connect"), true, e.connectNetwork},
		{"POST /networks/{name}/disconnect", named("disconnect"), true, e.connectNetwork},
		{"GET /images/get", saveCall, true, e.save},
		{"GET /images/{name...}", func(r request) string { return "image " + path.Dir(r.PathValue("name")) }, false, e.inspectImage},
		{"POST /images/load", named("load"), true, e.load},
		{"POST /images/{name...}", func(r request) string { return "tag " + path.Dir(r.PathValue("name")) + " " + targetOf(r) }, true, e.tagImage},
	}
}

func (e *Engine) handler() http.Handler {
	api := http.NewServeMux()
	for _, rt := range e.routes() {
		api.HandleFunc(rt.pattern, func(w http.ResponseWriter, r *http.Request) {
			response, err := e.serve(rt, r)
			respond(w, response, err)
		})
	}
	api.HandleFunc("GET /events", e.streamEvents)

	mux := http.NewServeMux()
	mux.Handle("/v"+apiVersion+"/", http.StripPrefix("/v"+apiVersion, api))
	mux.HandleFunc("/_ping", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Api-Version", apiVersion) })
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		respond(w, nil, statusError{http.StatusBadRequest, "the maximum supported API version is " + apiVersion})
	})
	return mux
}

func (e *Engine) serve(rt route, httpRequest *http.Request) (any, error) {
	body, err := io.ReadAll(httpRequest.Body)
	if err != nil {
		return nil, err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	id := httpRequest.PathValue("id")
	r := request{Request: httpRequest, body: body, container: e.find(id)}
	if id != "" && r.container == nil {
		return nil, notFound("container", id)
	}

	call := rt.call(r)
	if err := e.admit(call); err != nil {
		return nil, err
	}
	if id != "" && e.find(id) != r.container {
		return nil, notFound("container", id)
	}
	if rt.changes {
		e.calls = append(e.calls, call)
	}

	response, err := rt.serve(r)
	if _, isArchive := response.([]byte); isArchive || response == nil || err != nil {
		return response, err
	}
	data, err := json.Marshal(response) // while it is locked
	return json.RawMessage(data), err
}

// admit calls the interceptor, and releases the lock meanwhile.
func (e *Engine) admit(call string) error {
	intercept := e.intercept
	if intercept == nil {
		return nil
	}

	e.mu.Unlock()
	defer e.mu.Lock()
	return intercept(call)
}

func respond(w http.ResponseWriter, response any, err error) {
	if archive, ok := response.([]byte); ok && err == nil {
		w.Header().Set("X-Docker-Container-Path-Stat", base64.StdEncoding.EncodeToString([]byte("{}")))
		_, _ = w.Write(archive) //nolint:gosec // the archive of a test, which no browser reads
		return
	}

	w.Header().Set("Content-Type", "application/json")
	switch {
	case err != nil:
		failure, _ := errors.AsType[statusError](err)
		w.WriteHeader(cmp.Or(failure.status, http.StatusInternalServerError))
		_ = json.NewEncoder(w).Encode(map[string]string{"message": err.Error()})
	case response == nil:
		w.WriteHeader(http.StatusNoContent)
	default:
		_ = json.NewEncoder(w).Encode(response)
	}
}

func filtersOf(r *http.Request) (filters map[string]map[string]bool) {
	if text := r.URL.Query().Get("filters"); text != "" {
		must(json.Unmarshal([]byte(text), &filters))
	}
	return filters
}

func (e *Engine) listContainers(r request) (any, error) {
	list := []container.Summary{}
	for _, c := range e.containers {
		matches := c.State.Running || r.URL.Query().Has("all")
		for label := range filtersOf(r.Request)["label"] {
			key, want, hasValue := strings.Cut(label, "=")
			value, hasKey := c.Config.Labels[key]
			otherValue := hasValue && value != want
			matches = matches && hasKey && !otherValue
		}
		if matches {
			list = append(list, container.Summary{ID: c.ID, Names: []string{"/" + c.Name}, Labels: c.Config.Labels, State: c.State.Status})
		}
	}
	return list, nil
}

func inspectContainer(r request) (any, error) {
	c := *r.container
	c.Name = "/" + c.Name
	return c, nil
}

func notRunning(c *dockerengine.Container) error {
	return statusError{http.StatusConflict, "Container " + c.ID + " is not running"}
}

func top(r request) (any, error) {
	if !r.container.State.Running {
		return nil, notRunning(r.container)
	}

	response := container.TopResponse{Titles: []string{"UID", "PID"}}
	if pid := r.container.State.Pid; pid != 0 {
		response.Processes = [][]string{{"root", strconv.Itoa(pid)}}
	}
	return response, nil
}

// readArchive returns the archive that was written to the same path.
func (e *Engine) readArchive(r request) (any, error) {
	archive, exists := e.archives[r.container.ID+r.URL.Query().Get("path")]
	if !exists {
		return nil, notFound("container:path", r.URL.Query().Get("path"))
	}
	return archive, nil
}

func (e *Engine) writeArchive(r request) (any, error) {
	e.archives[r.container.ID+r.URL.Query().Get("path")] = r.body
	return struct{}{}, nil
}

func policyOf(r request) dockerengine.RestartPolicy {
	var update container.UpdateConfig
	must(json.Unmarshal(r.body, &update))
	return update.RestartPolicy
}

func updateCall(r request) string {
	return "update " + r.container.Name + " " + string(policyOf(r).Name)
}

func (e *Engine) update(r request) (any, error) {
	if policy := policyOf(r); policy.Name != "" {
		r.container.HostConfig.RestartPolicy = policy
	}
	e.emit(r.container, events.ActionUpdate)
	return container.UpdateResponse{}, nil
}

func (e *Engine) startContainer(r request) (any, error) {
	if !r.container.State.Running {
		e.start(r.container)
	}
	return nil, nil
}

func (e *Engine) stopContainer(r request) (any, error) {
	c := r.container
	if !c.State.Running {
		return nil, nil
	}

	seconds := *cmp.Or(c.Config.StopTimeout, new(10))
	if given, err := strconv.Atoi(r.URL.Query().Get("t")); err == nil {
		seconds = given
	}
	var timeout <-chan time.Time
	if seconds >= 0 {
		timeout = time.After(time.Duration(seconds) * time.Second)
	}

	e.signal(c, cmp.Or(c.Config.StopSignal, "TERM"))
	for c.State.Running && r.Context().Err() == nil {
		if e.awaitEvent(r.Request, timeout) && c.State.Running {
			e.signal(c, "KILL")
		}
	}
	return nil, nil
}

// awaitEvent releases the lock until the next event, the timeout or the end of the request.
func (e *Engine) awaitEvent(r *http.Request, timeout <-chan time.Time) (timedOut bool) {
	changed := e.changed
	e.mu.Unlock()
	defer e.mu.Lock()

	select {
	case <-changed:
	case <-r.Context().Done():
	case <-timeout:
		return true
	}
	return false
}

func signalOf(r request) string { return cmp.Or(r.URL.Query().Get("signal"), "KILL") }

func killCall(r request) string { return "kill " + r.container.Name + " " + signalOf(r) }

func (e *Engine) kill(r request) (any, error) {
	if !r.container.State.Running {
		return nil, notRunning(r.container)
	}
	e.signal(r.container, signalOf(r))
	return nil, nil
}

// createExec also runs the command.
func (e *Engine) createExec(r request) (any, error) {
	if !r.container.State.Running {
		return nil, notRunning(r.container)
	}
	var body container.ExecCreateRequest
	if err := json.Unmarshal(r.body, &body); err != nil {
		return nil, err
	}

	id := hash(fmt.Sprint("exec", len(e.exitCodes)))
	e.exitCodes[id] = e.onExec(body.Cmd)
	return container.ExecCreateResponse{ID: id}, nil
}

func (e *Engine) inspectExec(r request) (any, error) {
	code, ok := e.exitCodes[r.PathValue("name")]
	if !ok {
		return nil, notFound("exec instance", r.PathValue("name"))
	}
	return container.ExecInspectResponse{ExitCode: &code}, nil
}

func (e *Engine) unpause(r request) (any, error) {
	if !r.container.State.Paused {
		return nil, statusError{http.StatusConflict, "Container " + r.container.ID + " is not paused"}
	}
	r.container.State.Paused = false
	r.container.State.Status = container.StateRunning
	e.emit(r.container, events.ActionUnPause)
	return nil, nil
}

func (e *Engine) removeContainer(r request) (any, error) {
	if r.container.State.Running && !r.URL.Query().Has("force") {
		return nil, statusError{http.StatusConflict, "You cannot remove a running container"}
	}
	e.remove(r.container)
	return nil, nil
}

func (e *Engine) streamEvents(w http.ResponseWriter, r *http.Request) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if err := e.admit("events"); err != nil {
		respond(w, nil, err)
		return
	}

	next := len(e.events)
	var seconds, nanoseconds int64
	if _, err := fmt.Sscanf(r.URL.Query().Get("since"), "%d.%d", &seconds, &nanoseconds); err == nil {
		for next > 0 && e.events[next-1].TimeNano >= time.Unix(seconds, nanoseconds).UnixNano() {
			next--
		}
	}

	w.Header().Set("Content-Type", "application/json")
	for r.Context().Err() == nil {
		pending := e.events[next:]
		next = len(e.events)
		e.mu.Unlock()
		sendEvents(w, pending, filtersOf(r)["event"])
		e.mu.Lock()

		if next == len(e.events) {
			e.awaitEvent(r, nil)
		}
	}
}

func sendEvents(w http.ResponseWriter, list []dockerengine.Event, actions map[string]bool) {
	for _, event := range list {
		if len(actions) == 0 || actions[string(event.Action)] {
			_ = json.NewEncoder(w).Encode(event)
		}
	}
	_ = http.NewResponseController(w).Flush()
}

func (e *Engine) inspectVolume(r request) (any, error) {
	for _, v := range e.volumes {
		if v.Name == r.PathValue("name") {
			return v, nil
		}
	}
	return nil, notFound("volume", r.PathValue("name"))
}

func (e *Engine) createVolume(r request) (any, error) {
	var body volume.CreateRequest
	if err := json.Unmarshal(r.body, &body); err != nil {
		return nil, err
	}
	return e.addVolume(dockerengine.Volume{Name: body.Name, Driver: body.Driver, Options: body.DriverOpts, Labels: body.Labels}), nil
}

func (e *Engine) inspectNetwork(r request) (any, error) {
	for _, n := range e.networks {
		if name := r.PathValue("name"); n.Name == name || n.ID == name {
			return n, nil
		}
	}
	return nil, notFound("network", r.PathValue("name"))
}

func (e *Engine) createNetwork(r request) (any, error) {
	var n dockerengine.Network
	if err := json.Unmarshal(r.body, &n); err != nil {
		return nil, err
	}
	return map[string]string{"Id": e.addNetwork(n)}, nil
}

// connectNetwork serves both the connection and the disconnection of a stopped container.
func (e *Engine) connectNetwork(r request) (any, error) {
	var body network.ConnectRequest
	if err := json.Unmarshal(r.body, &body); err != nil {
		return nil, err
	}
	found, err := e.inspectNetwork(r)
	if err != nil {
		return nil, err
	}

	n, _ := found.(dockerengine.Network)
	endpoints := e.mustFind(body.Container).NetworkSettings.Networks
	delete(endpoints, n.Name)
	if body.EndpointConfig != nil {
		body.EndpointConfig.NetworkID = n.ID
		endpoints[n.Name] = body.EndpointConfig
	}
	return struct{}{}, nil
}

// familiar returns a reference as an engine lists it.
func familiar(name string) string {
	parsed, err := reference.ParseDockerRef(name)
	if err != nil {
		return name
	}
	return reference.FamiliarString(parsed)
}

func (e *Engine) findImage(name string) *storedImage {
	for _, image := range e.images {
		if image.ID == name || slices.Contains(slices.Concat(image.RepoTags, image.RepoDigests), familiar(name)) {
			return image
		}
	}
	return nil
}

func (e *Engine) tag(image *storedImage, name string) {
	name = familiar(name)
	for _, other := range e.images {
		other.RepoTags = slices.DeleteFunc(other.RepoTags, func(tag string) bool { return tag == name })
	}
	image.RepoTags = append(image.RepoTags, name)
}

func (e *Engine) inspectImage(r request) (any, error) {
	name := path.Dir(r.PathValue("name"))
	image := e.findImage(name)
	if image == nil {
		return nil, notFound("image", name)
	}
	return image.Image, nil
}

func saveCall(r request) string { return "save " + strings.Join(r.URL.Query()["names"], " ") }

func (e *Engine) save(r request) (any, error) {
	names := r.URL.Query()["names"]
	if len(names) != 1 {
		return nil, errors.New("the fake engine saves one image at a time")
	}

	image := e.findImage(names[0])
	if image == nil {
		return nil, notFound("image", names[0])
	}
	return image.archive, nil
}

// load adds the images in the archive's manifest.json. Like a real engine, it reports errors with status 200.
func (e *Engine) load(r request) (any, error) {
	failure := func(err error) any { return map[string]any{"errorDetail": map[string]string{"message": err.Error()}} }

	files, err := readFiles(r.body)
	if err != nil {
		return failure(err), nil
	}
	var manifest []struct {
		Config   string
		RepoTags []string
	}
	if err := json.Unmarshal(files["manifest.json"], &manifest); err != nil {
		return failure(fmt.Errorf("read manifest.json: %w", err)), nil
	}

	e.loaded = append(e.loaded, r.body)
	for _, entry := range manifest {
		e.addImage(dockerengine.Image{ID: "sha256:" + hash(string(files[entry.Config])), RepoTags: entry.RepoTags}, r.body)
	}
	return map[string]string{"stream": "Loaded image\n"}, nil
}

func readFiles(archive []byte) (map[string][]byte, error) {
	files := map[string][]byte{}
	for reader := tar.NewReader(bytes.NewReader(archive)); ; {
		header, err := reader.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		}
		if err != nil {
			return nil, err
		}

		files[path.Clean(header.Name)], err = io.ReadAll(reader)
		if err != nil {
			return nil, err
		}
	}
}

func targetOf(r request) string {
	return familiar(r.URL.Query().Get("repo") + ":" + cmp.Or(r.URL.Query().Get("tag"), "latest"))
}

func (e *Engine) tagImage(r request) (any, error) {
	name := path.Dir(r.PathValue("name"))
	image := e.findImage(name)
	if image == nil {
		return nil, notFound("image", name)
	}
	e.tag(image, targetOf(r))
	return nil, nil
}
