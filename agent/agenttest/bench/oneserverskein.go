package main

import (
	"context"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/agent/lab/place"
)

// A skeinServer is a lab with one node and default settings. It implements server.
type skeinServer struct{ *lab }

// startSkeinServer starts a lab that can run beside the lab with the other kind of volumes.
func (b *bench) startSkeinServer(ctx context.Context, name, archive string, mirrorByDefault bool) (server, error) {
	own := *b
	own.dir = filepath.Join(b.dir, name)
	own.bin = filepath.Join(own.dir, "bin")
	if !mirrorByDefault {
		own.port++
	}

	// Labs that ran the same file would each be charged a part of its pages in their PSS.
	if err := os.MkdirAll(own.bin, 0o755); err != nil {
		return nil, err
	}
	if err := runQuiet(ctx, "cp", filepath.Join(b.bin, "skein"), filepath.Join(b.bin, "skeind"), own.bin); err != nil {
		return nil, err
	}

	l, err := own.startNamedLab(ctx, name, 1)
	if err != nil {
		return nil, err
	}
	s := skeinServer{l}
	if err := s.prepare(archive, mirrorByDefault); err != nil {
		l.down()
		return nil, err
	}
	return s, nil
}

func (s skeinServer) prepare(archive string, mirrorByDefault bool) error {
	if err := s.awaitNodes(1); err != nil {
		return err
	}
	if mirrorByDefault { // as "skein cluster up" does
		if _, err := s.skein("volume", "mirror", "--default"); err != nil {
			return err
		}
	}
	_, err := s.skein("image", "import", archive)
	return err
}

func (s skeinServer) apply(project, file string) error {
	_, err := s.skein("apply", "-f", file, "-p", project, "--timeout", "2m")
	return err
}

func (s skeinServer) status() error {
	_, err := s.skein("status")
	return err
}

func (s skeinServer) running() (int, error) {
	pods, err := s.ready("--all-namespaces")
	return len(pods), err
}

func (s skeinServer) dataDir() string {
	return filepath.Join("/run/skein/lab", s.name, serverNode, "data")
}

func (s skeinServer) processes() ([]int, error) { return processesIn(place.Node(s.name, serverNode)) }

func (s skeinServer) powerOff() error {
	if err := s.lab.lab("kill", serverNode); err != nil {
		return err
	}
	return deleteServerNetwork(s.ctx, s.name)
}

func (s skeinServer) powerOn() error { return s.lab.lab("start", serverNode) }
