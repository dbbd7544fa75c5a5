// Package handover passes a Compose project's images, processes and data between skein and the Docker
// engine of this host. Every step can be repeated after an interruption.
package handover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// A Host is the Docker engine of the node on which the CLI runs.
type Host struct {
	Session *cmdutil.Session
	Engine  *dockerengine.Client
	Socket  string
	Info    dockerengine.Info
	Node    string
	Storage Storage
	Remains
}

// Connect returns the host, or explains why no project can move on it. DOCKER_HOST overrides
// defaultSocket. command is the command line, for hints. The caller must close the Engine.
func Connect(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, defaultSocket, command string) (*Host, error) {
	socket, err := dockerengine.Socket(os.Getenv, defaultSocket)
	if err != nil || runtime.GOOS != "linux" {
		return nil, clierr.Failed("run the command on the server, without DOCKER_HOST", "a move needs the Docker engine of a node, on this machine")
	}

	h := &Host{Session: s, Engine: dockerengine.New(socket), Socket: socket}
	err = h.check(ctx, os.Geteuid(), command)
	if err == nil {
		h.Node, err = dockerjournal.Locate(ctx, cluster, h.Info)
	}
	if err == nil {
		h.Storage, err = readStorage(ctx, cluster, h.Node)
	}
	if err != nil {
		h.Engine.Close()
		return nil, err
	}
	h.Remains = h.OpenRemains()
	return h, nil
}

// check sets Info.
func (h *Host) check(ctx context.Context, uid int, command string) (err error) {
	needsRoot := &clierr.Failure{
		Message: "a move needs root, because it works on Docker's own files; nothing was changed",
		Hint:    `run "sudo ` + command + `"`, Code: clierr.ExitForbidden,
	}
	const hintMapped = `use an engine that runs as root without userns-remap, or copy each volume with "skein volume backup" and "skein volume import"`

	h.Info, err = h.Engine.Info(ctx)
	switch {
	case errors.Is(err, dockerengine.ErrPermission):
		return needsRoot
	case errors.Is(err, dockerengine.ErrNotRunning):
		return clierr.Failed(`run the command on the server that has Docker, after "sudo systemctl start docker"`, "%v; nothing was changed", err)
	case err != nil:
		return err
	case dockerengine.Rootless(h.Info):
		return clierr.Failed(hintMapped, "rootless Docker is not supported, because it gives files other owners; nothing was changed")
	case dockerengine.Remapped(h.Info):
		return clierr.Failed(hintMapped, "Docker's userns-remap is not supported, because it gives files other owners; nothing was changed")
	case uid != 0:
		return needsRoot
	}
	return nil
}

// Printf prints a line of progress.
func (h *Host) Printf(format string, args ...any) {
	fmt.Fprintln(h.Session.Stderr, textutil.Sanitize(fmt.Sprintf(format, args...)))
}

// progress returns a function that shows the progress of a copy, and one that erases it from a terminal.
func (h *Host) progress(subject string) (set func(done, total int64), erase func()) {
	bar := h.Session.NewBar(subject)
	return bar.Set, bar.Clear
}

// A meter reports the bytes that are written to it.
type meter struct {
	done, total int64
	report      func(done, total int64)
}

func (m *meter) Write(b []byte) (int, error) {
	m.done += int64(len(b))
	m.report(m.done, m.total)
	return len(b), nil
}

// In returns a client for another namespace.
func In(cluster *client.Cluster, namespace string) *client.Cluster {
	scoped := *cluster
	scoped.Namespace = namespace
	return &scoped
}
