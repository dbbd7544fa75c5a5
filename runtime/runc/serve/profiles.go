//go:build runcserve

package main

import (
	"encoding/json"
	"errors"
	"os"
	"sync"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/opencontainers/runc/libcontainer/configs"
	"github.com/opencontainers/runc/libcontainer/specconv"
)

// readSpec reads a container's spec, and apart from it the seccomp profile, which is most of its text.
func readSpec(path string) (*specs.Spec, *configs.Seccomp, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, nil, err
	}
	var read struct {
		specs.Spec
		Linux *struct {
			specs.Linux
			Seccomp json.RawMessage `json:"seccomp"`
		} `json:"linux"`
	}
	if err := json.Unmarshal(text, &read); err != nil {
		return nil, nil, err
	}
	if read.Linux == nil {
		return nil, nil, errors.New("the spec has no section linux")
	}
	read.Spec.Linux = &read.Linux.Linux
	profile, err := sharedProfile(read.Linux.Seccomp)
	return &read.Spec, profile, errors.Join(err, validateProcessSpec(read.Process))
}

// profiles are some seccomp profiles by their text. Most containers have the same.
var profiles = struct {
	sync.Mutex
	byText map[string]*configs.Seccomp
}{byText: map[string]*configs.Seccomp{}}

const maxProfiles = 8

// sharedProfile returns a profile that others use too; nil: there is none.
func sharedProfile(text []byte) (*configs.Seccomp, error) {
	profiles.Lock()
	defer profiles.Unlock()
	if have, ok := profiles.byText[string(text)]; ok || len(text) == 0 {
		return have, nil
	}
	var spec *specs.LinuxSeccomp
	if err := json.Unmarshal(text, &spec); err != nil {
		return nil, err
	}
	profile, err := specconv.SetupSeccomp(spec)
	if err != nil {
		return nil, err
	}
	if len(profiles.byText) >= maxProfiles {
		clear(profiles.byText)
	}
	profiles.byText[string(text)] = profile
	return profile, nil
}
