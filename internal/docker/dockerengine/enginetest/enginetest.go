// Package enginetest is a fake Docker engine with the API of Docker 20.10. It runs no processes.
package enginetest

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// An Engine is a fake engine. Its methods panic if a container does not exist, or if its directory fails.
type Engine struct {
	RootDir string

	server    *http.Server
	pipes     *pipeListener
	socketDir string

	mu         sync.Mutex
	info       dockerengine.Info
	containers []*dockerengine.Container
	volumes    []dockerengine.Volume
	networks   []dockerengine.Network
	images     []*storedImage
	loaded     [][]byte
	archives   map[string][]byte // by container ID and path
	events     []dockerengine.Event
	changed    chan struct{} // closed by the next event
	calls      []string
	intercept  func(call string) error
	onSignal   func(c *dockerengine.Container, signal string) bool
	onExec     func(command []string) int
	exitCodes  map[string]int // by the ID of an exec
}

type storedImage struct {
	dockerengine.Image
	archive []byte
}

// New returns an engine that ends with the test.
func New(t testing.TB) *Engine {
	t.Helper()
	e := NewIn(t.TempDir())
	t.Cleanup(e.Close)
	return e
}

// NewIn returns an engine that stores its containers and volumes in a directory. The caller must close it.
func NewIn(dir string) *Engine {
	e := &Engine{
		RootDir: dir, pipes: newPipeListener(), archives: map[string][]byte{}, changed: make(chan struct{}),
		info: dockerengine.Info{ID: hash(dir), Name: "docker-host", DockerRootDir: dir, ServerVersion: "20.10.24", OSType: "linux"},

		onExec: func([]string) int { return 127 }, exitCodes: map[string]int{},
	}
	e.server = &http.Server{Handler: e.handler(), ReadHeaderTimeout: time.Minute}
	go func() { _ = e.server.Serve(e.pipes) }()
	return e
}

// Close ends all connections. The stored state stays in RootDir.
func (e *Engine) Close() {
	_ = e.pipes.Close() // Serve may not have begun
	_ = e.server.Close()
	if e.socketDir != "" {
		must(os.RemoveAll(e.socketDir))
	}
}

// Client returns a client that uses no socket, and therefore works with testing/synctest.
func (e *Engine) Client() *dockerengine.Client {
	return dockerengine.NewWithDialer("fake.sock", e.pipes.dial)
}

// Listen serves on a Unix socket, and returns its path. Call it once.
func (e *Engine) Listen() (socket string) {
	dir, err := os.MkdirTemp("", "engine") // the path of a socket must be short
	must(err)
	e.socketDir = dir
	must(os.WriteFile(filepath.Join(dir, "docker.pid"), []byte(strconv.Itoa(os.Getpid())), 0o600))

	socket = filepath.Join(dir, "docker.sock")
	listener, err := new(net.ListenConfig).Listen(context.Background(), "unix", socket)
	must(err)
	go func() { _ = e.server.Serve(listener) }()
	return socket
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func hash(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

func clone[T any](value T) (copied T) {
	data, err := json.Marshal(value)
	must(err)
	must(json.Unmarshal(data, &copied))
	return copied
}

// Compose returns a running container of a service, with the restart policy "always".
func Compose(project, service string) dockerengine.Container {
	labels := map[string]string{
		dockerengine.LabelProject: project, dockerengine.LabelService: service, dockerengine.LabelNumber: "1", dockerengine.LabelOneOff: "False",
	}
	return dockerengine.Container{
		Name: project + "-" + service + "-1", Image: "sha256:" + hash(service),
		State:           &container.State{Status: container.StateRunning, Running: true},
		Config:          &container.Config{Image: service, Labels: labels},
		HostConfig:      &container.HostConfig{RestartPolicy: dockerengine.RestartPolicy{Name: container.RestartPolicyAlways}},
		NetworkSettings: &container.NetworkSettings{},
	}
}

// Add creates a container, with the events of its creation and its start. It returns the ID.
func (e *Engine) Add(c dockerengine.Container) string {
	e.mu.Lock()
	defer e.mu.Unlock()

	c = clone(c)
	c.ID = cmp.Or(c.ID, hash(fmt.Sprint(c.Name, len(e.events))))
	c.Created = cmp.Or(c.Created, timestamp())
	c.State = cmp.Or(c.State, &container.State{Status: container.StateCreated})
	c.Config = cmp.Or(c.Config, &container.Config{})
	c.HostConfig = cmp.Or(c.HostConfig, &container.HostConfig{})
	e.containers = append(e.containers, &c)
	e.emit(&c, events.ActionCreate)

	if c.State.Running {
		c.State.StartedAt = cmp.Or(c.State.StartedAt, timestamp())
		e.emit(&c, events.ActionStart)
	}
	return c.ID
}

func timestamp() string { return time.Now().UTC().Format(time.RFC3339Nano) }

func (e *Engine) find(id string) *dockerengine.Container {
	for _, c := range e.containers {
		if c.ID == id || c.Name == id {
			return c
		}
	}
	return nil
}

func (e *Engine) mustFind(id string) *dockerengine.Container {
	c := e.find(id)
	if c == nil {
		panic("no container " + id)
	}
	return c
}

// Get returns a copy of the container with an ID or a name.
func (e *Engine) Get(id string) dockerengine.Container {
	e.mu.Lock()
	defer e.mu.Unlock()
	return clone(*e.mustFind(id))
}

// Edit changes a container. A change of State.Running causes an event.
func (e *Engine) Edit(id string, edit func(*dockerengine.Container)) {
	e.mu.Lock()
	defer e.mu.Unlock()

	c := e.mustFind(id)
	wasRunning := c.State.Running
	edit(c)
	switch {
	case c.State.Running == wasRunning:
		e.store(c)
	case wasRunning:
		e.exit(c, c.State.ExitCode)
	default:
		e.start(c)
	}
}

// Remove deletes a container.
func (e *Engine) Remove(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.remove(e.mustFind(id))
}

func (e *Engine) remove(c *dockerengine.Container) {
	e.containers = slices.DeleteFunc(e.containers, func(other *dockerengine.Container) bool { return other == c })
	e.emit(c, events.ActionDestroy)
	must(os.RemoveAll(filepath.Join(e.RootDir, "containers", c.ID)))
}

func (e *Engine) start(c *dockerengine.Container) {
	c.State.Status = container.StateRunning
	c.State.Running = true
	c.State.ExitCode = 0
	c.State.StartedAt = timestamp()
	e.emit(c, events.ActionStart)
}

func (e *Engine) exit(c *dockerengine.Container, code int) {
	c.State.Status = container.StateExited
	c.State.Running = false
	c.State.Paused = false
	c.State.Restarting = false
	c.State.Pid = 0
	c.State.ExitCode = code
	c.State.FinishedAt = timestamp()
	e.emit(c, events.ActionDie)
}

// signal delivers a signal to a running container.
func (e *Engine) signal(c *dockerengine.Container, signal string) {
	const killed = 137
	signal = strings.TrimPrefix(signal, "SIG")
	switch {
	case signal == "KILL":
		e.exit(c, killed)
	case e.onSignal == nil || e.onSignal(c, signal):
		e.exit(c, c.State.ExitCode)
	}
}

// emit stores a container, and then announces its change.
func (e *Engine) emit(c *dockerengine.Container, action events.Action) {
	e.store(c)

	attributes := map[string]string{"name": c.Name, "image": c.Config.Image}
	for key, value := range c.Config.Labels {
		attributes[key] = value
	}
	e.publish(events.ContainerEventType, action, events.Actor{ID: c.ID, Attributes: attributes})
}

func (e *Engine) publish(kind events.Type, action events.Action, actor events.Actor) {
	e.events = append(e.events, dockerengine.Event{Type: kind, Action: action, Actor: actor, TimeNano: time.Now().UnixNano()})
	close(e.changed)
	e.changed = make(chan struct{})
}

// store writes the files in which an engine keeps a container.
func (e *Engine) store(c *dockerengine.Container) {
	dir := filepath.Join(e.RootDir, "containers", c.ID)
	must(os.MkdirAll(dir, 0o700))

	write := func(name string, content any) {
		data, err := json.Marshal(content)
		must(err)
		must(os.WriteFile(filepath.Join(dir, "new"), data, 0o600))
		must(os.Rename(filepath.Join(dir, "new"), filepath.Join(dir, name)))
	}
	write("hostconfig.json", c.HostConfig)
	write("config.v2.json", map[string]any{"ID": c.ID, "Name": "/" + c.Name, "State": c.State, "Config": c.Config})
}

// AddVolume creates a volume and its directory, and returns the volume.
func (e *Engine) AddVolume(v dockerengine.Volume) dockerengine.Volume {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.addVolume(v)
}

func (e *Engine) addVolume(v dockerengine.Volume) dockerengine.Volume {
	if i := slices.IndexFunc(e.volumes, func(other dockerengine.Volume) bool { return other.Name == v.Name }); i >= 0 {
		return e.volumes[i]
	}

	v.Name = cmp.Or(v.Name, hash(fmt.Sprint("volume", len(e.volumes))))
	v.Driver = cmp.Or(v.Driver, "local")
	v.Mountpoint = cmp.Or(v.Mountpoint, filepath.Join(e.RootDir, "volumes", v.Name, "_data"))
	must(os.MkdirAll(v.Mountpoint, 0o750))
	e.volumes = append(e.volumes, v)
	return v
}

// AddNetwork creates a network.
func (e *Engine) AddNetwork(n dockerengine.Network) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.addNetwork(n)
}

func (e *Engine) addNetwork(n dockerengine.Network) (id string) {
	n.ID = cmp.Or(n.ID, hash(fmt.Sprint(n.Name, len(e.events))))
	n.Driver = cmp.Or(n.Driver, "bridge")
	e.networks = append(e.networks, n)
	return n.ID
}

// PruneNetworks deletes all networks.
func (e *Engine) PruneNetworks() {
	e.mu.Lock()
	defer e.mu.Unlock()

	for _, n := range e.networks {
		e.publish(events.NetworkEventType, events.ActionDestroy, events.Actor{ID: n.ID, Attributes: map[string]string{"name": n.Name}})
	}
	e.networks = nil
}

// AddImage adds an image, and takes its tags from other images. A request to save it returns the archive.
func (e *Engine) AddImage(image dockerengine.Image, archive []byte) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.addImage(clone(image), archive)
}

func (e *Engine) addImage(image dockerengine.Image, archive []byte) {
	tags := image.RepoTags
	image.RepoTags = nil
	image.ID = cmp.Or(image.ID, "sha256:"+hash(fmt.Sprint(tags, string(archive))))

	stored := e.findImage(image.ID)
	if stored == nil {
		stored = &storedImage{Image: image, archive: archive}
		e.images = append(e.images, stored)
	}
	for _, tag := range tags {
		e.tag(stored, tag)
	}
}

// Loaded returns the archives that clients have loaded.
func (e *Engine) Loaded() [][]byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.loaded)
}

// EditInfo changes the description of the engine.
func (e *Engine) EditInfo(edit func(*dockerengine.Info)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	edit(&e.info)
}

// Calls returns the requests that change something or save an image, such as "stop shop-db-1",
// "kill shop-db-1 KILL", "update shop-db-1 no", "tag SOURCE TARGET", "load" and "create-volume NAME".
func (e *Engine) Calls() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.calls)
}

// Intercept sets a function that runs before each request, and may block it or return its error. It also
// gets the requests that Calls omits: "info", "list", "events", "inspect NAME" and others.
func (e *Engine) Intercept(f func(call string) error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.intercept = f
}

// OnSignal sets the response of containers to signals other than KILL, which f gets without "SIG". It may
// set the exit code, and must not call the Engine. By default, a container exits.
func (e *Engine) OnSignal(f func(c *dockerengine.Container, signal string) (exits bool)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.onSignal = f
}

// OnExec sets the exit code of commands in containers. f must not call the Engine. By default, no command
// is found.
func (e *Engine) OnExec(f func(command []string) (exitCode int)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.onExec = f
}

// A pipeListener accepts connections in memory.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newPipeListener() *pipeListener {
	return &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (l *pipeListener) dial(ctx context.Context) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "fake.sock", Net: "unix"} }
