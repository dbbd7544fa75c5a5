//go:build kernel

package runc

import (
	"testing"

	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestDriverConformanceWithUserNamespace(t *testing.T) {
	if runUnderShim(t) || !supportsUsers(t) {
		return
	}
	containertest.Suite(t, func(t *testing.T) containertest.Fixture {
		s := newFixture(t)
		s.serve()
		return containertest.Fixture{Driver: s.Driver, RootFS: s.root, Program: "/prog", Users: true}
	})
}

func TestDriverConformanceWithoutResident(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	containertest.Suite(t, func(t *testing.T) containertest.Fixture {
		s := newFixture(t)
		s.server.SetProgram("")
		s.serve()
		return containertest.Fixture{Driver: s.Driver, RootFS: s.root, Program: "/prog"}
	})
}
