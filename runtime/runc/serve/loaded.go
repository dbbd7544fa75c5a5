//go:build runcserve

package main

import (
	"os"
	"path/filepath"
	"sync"

	"github.com/opencontainers/runc/libcontainer"
)

// containers are some in which programs were run, by their IDs. Probes come again and again, and
// to read a container's state takes longer than all else that is done for them here.
var containers = struct {
	sync.Mutex
	byID map[string]loadedContainer
}{byID: map[string]loadedContainer{}}

const maxLoaded = 64

type loadedContainer struct {
	container *libcontainer.Container
	from      os.FileInfo // of its state, before that was read
}

// loaded returns a container that others use too, so it must not be started or changed.
func loaded(root, id string) (*libcontainer.Container, error) {
	file, err := os.Stat(filepath.Join(root, id, "state.json"))
	if err != nil {
		return libcontainer.Load(root, id) // it has the words
	}
	containers.Lock()
	have, ok := containers.byID[id]
	containers.Unlock()
	if ok && os.SameFile(have.from, file) && have.from.ModTime().Equal(file.ModTime()) {
		return have.container, nil
	}
	c, err := libcontainer.Load(root, id)
	if err != nil {
		return nil, err
	}
	containers.Lock()
	defer containers.Unlock()
	for other := range containers.byID {
		if len(containers.byID) < maxLoaded {
			break
		}
		delete(containers.byID, other)
	}
	containers.byID[id] = loadedContainer{c, file}
	return c, nil
}
