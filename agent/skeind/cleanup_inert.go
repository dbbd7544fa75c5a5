package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/inert"
)

const inertWarning = `warning: Docker may still have inert containers, which make "docker compose up" fail: %v
To remove them, run: docker container prune --filter label=` + inert.Label + "\n"

// removeInert frees the names of the moved projects' containers. A Docker that fails must not prevent the removal
// of skein. The agent has stopped, or it would create them again.
func removeInert(ctx context.Context, namespaces []string, socket string, warnings io.Writer) {
	const timeout = 30 * time.Second
	if len(namespaces) == 0 {
		return
	}
	if !dockerengine.Running(socket) {
		fmt.Fprintf(warnings, inertWarning, dockerengine.ErrNotRunning)
		return
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	engine := dockerengine.New(socket)
	defer engine.Close()
	for _, namespace := range namespaces {
		if err := inert.RemoveContainers(ctx, engine, namespace); err != nil {
			fmt.Fprintf(warnings, inertWarning, err)
			return
		}
	}
}
