// Command skein is the command-line client for skein clusters.
package main

import (
	"os"

	"github.com/skein-dev/skein/cli"
	_ "github.com/skein-dev/skein/cli/internal/minheap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/signals/interrupt"
)

func main() {
	console := cli.Console{In: os.Stdin, Out: os.Stdout, Err: os.Stderr, DockerSocket: dockerengine.DefaultSocket}
	os.Exit(cli.Run(interrupt.Context(), os.Args[1:], console))
}
