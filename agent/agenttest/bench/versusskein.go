package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/skein-dev/skein/agent/lab/place"
)

const beaconManifest = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %[2]d
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      containers:
      - name: main
        image: %[3]q
        volumeMounts: [{name: socket, mountPath: %[4]q, readOnly: true}]
      volumes: [{name: socket, hostPath: {path: %[5]q}}]
`

// A skeinCluster is a lab with default settings. It implements orchestrator.
type skeinCluster struct {
	*lab
	files   *beaconFiles
	allowed bool // the namespace allows hostPath volumes
}

func (b *bench) startSkeinCluster(ctx context.Context, files *beaconFiles) (orchestrator, error) {
	l, err := b.startLab(ctx, len(versusNodes))
	if err != nil {
		return nil, err
	}
	if err = l.awaitNodes(len(versusNodes)); err == nil {
		_, err = l.skein("image", "import", files.archive)
	}
	if err != nil {
		l.down()
		return nil, err
	}
	return &skeinCluster{lab: l, files: files}, nil
}

func (s *skeinCluster) deploy(name string, replicas int) error {
	flags := []string{"--no-wait"}
	if !s.allowed {
		flags = append(flags, "--allow")
		s.allowed = true
	}
	return s.apply(fmt.Sprintf(beaconManifest, name, replicas, beaconImage, beaconMount, s.files.socketDir), flags...)
}

func (s *skeinCluster) remove(name string) error {
	_, err := s.skein("delete", "deployment", name, "--no-wait")
	return err
}

func (s *skeinCluster) empty() (bool, error) {
	out, err := s.skein("get", "pods", "-o", "name")
	return strings.TrimSpace(out) == "", err
}

func (s *skeinCluster) leader() (string, error) {
	all, err := s.nodes()
	if err == nil && all.leader == "" {
		err = errors.New("the cluster has no leader")
	}
	return all.leader, err
}

func (s *skeinCluster) network(node string) place.Place { return place.Node(labName, node) }

func (s *skeinCluster) processes(node string) ([]int, error) { return processesIn(s.network(node)) }

func (s *skeinCluster) kill(node string) error { return s.lab.lab("kill", node) }
