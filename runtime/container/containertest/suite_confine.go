package containertest

import (
	"archive/tar"
	"errors"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/container"
)

// testNoProfile requests a seccomp profile that the node does not have.
func testNoProfile(p *harness) {
	p.must(p.Driver.Prepare(p.ctx, p.sandbox("pod")))
	spec := p.spec(container.ID{Pod: "pod", Name: "a"}, "sleep")
	spec.Security.SeccompProfile = "missing.json"
	if err := p.Driver.Start(p.ctx, spec); !errors.Is(err, container.ErrNoProfile) {
		p.t.Errorf("got %v, want ErrNoProfile", err)
	}
	if _, running := p.status(spec.ID); running {
		p.t.Error("the container runs without its profile")
	}
}

// testNotAllowed requests privileges that the namespace must allow.
func testNotAllowed(p *harness) {
	p.must(p.Driver.Prepare(p.ctx, p.sandbox("pod")))
	for name, tt := range map[string]struct {
		security container.Security
		refused  bool
	}{
		"privileged": {security: container.Security{Privileged: true}, refused: true},
		"capability": {security: container.Security{AddCapabilities: []string{"SYS_ADMIN"}}, refused: true},
		"another":    {security: container.Security{AddCapabilities: []string{"SYS_ADMIN"}, Allowed: container.Allowed{Capabilities: []string{"NET_ADMIN"}}}, refused: true},
		"all":        {security: container.Security{AddCapabilities: []string{"ALL"}, Allowed: container.Allowed{Capabilities: []string{"NET_ADMIN"}}}, refused: true},
		"default":    {security: container.Security{AddCapabilities: []string{"CHOWN"}}},
		"allowed":    {security: container.Security{AddCapabilities: []string{"NET_ADMIN"}, Allowed: container.Allowed{Capabilities: []string{"NET_ADMIN"}}}},
	} {
		spec := p.spec(container.ID{Pod: "pod", Name: name}, "sleep")
		spec.Security = tt.security
		switch err := p.Driver.Start(p.ctx, spec); {
		case !tt.refused:
			p.must(err)
		case !errors.Is(err, container.ErrNotAllowed):
			p.t.Errorf("%s: got %v, want ErrNotAllowed", name, err)
		}
		if _, running := p.status(spec.ID); running == tt.refused {
			p.t.Errorf("%s: running = %v, want %v", name, running, !tt.refused)
		}
	}
}

// testVolumes writes to an image volume in a read-only root.
func testVolumes(p *harness) {
	id := p.startSpec("pod", func(s *container.Spec) {
		s.Security.ReadOnlyRoot = true
		s.Volumes = []string{"/var/data", "/etc"}
	}, "sleep")
	in := archive(p, tar.Header{Name: "a", Typeflag: tar.TypeReg, Mode: 0o600, Uname: "one"})
	_, err := p.Driver.CopyIn(p.ctx, id, container.CopySpec{Path: "/var/data"}, in)
	p.must(err)
	if diff := cmp.Diff([]string{"a -rw------- one"}, p.copyOut(id, "/var/data/a")); diff != "" {
		p.t.Errorf("volume content (-want +got):\n%s", diff)
	}
	p.must(p.Driver.Remove(p.ctx, id))
}

// testSharePIDs restarts one of two containers that share a PID namespace.
func testSharePIDs(p *harness) {
	sandbox := p.sandbox("pod")
	// A shared PID namespace and a user namespace are mutually exclusive.
	sandbox.SharePIDs = true
	sandbox.Users = false
	p.must(p.Driver.Prepare(p.ctx, sandbox))
	longLived := container.ID{Pod: "pod", Name: "stays"}
	shortLived := container.ID{Pod: "pod", Name: "ends"}
	p.must(p.Driver.Start(p.ctx, p.spec(longLived, "sleep")))
	for shortLived.Attempt < 2 {
		p.must(p.Driver.Start(p.ctx, p.spec(shortLived, "exit", "3")))
		if s := p.exited(shortLived); s.ExitCode != 3 {
			p.t.Errorf("got %+v, want exit code 3", s)
		}
		shortLived.Attempt++
	}
	if s, ok := p.status(longLived); !ok || s.State != container.Running {
		p.t.Errorf("other container: got %+v, want running", s)
	}
	if list, err := p.Driver.List(p.ctx); err != nil || len(list) != 3 {
		p.t.Errorf("List = %+v, %v; want 3 containers", list, err)
	}
	p.must(p.Driver.Stop(p.ctx, longLived, 0))
	p.must(p.Driver.RemoveSandbox(p.ctx, "pod"))
	if list, err := p.Driver.Sandboxes(p.ctx); err != nil || len(list) != 0 {
		p.t.Errorf("Sandboxes = %+v, %v, want none", list, err)
	}
}

func testHostPIDs(p *harness) {
	sandbox := p.sandbox("pod")
	sandbox.HostPIDs = true
	sandbox.HostIPC = true
	sandbox.Users = false
	p.must(p.Driver.Prepare(p.ctx, sandbox))
	spec := p.spec(container.ID{Pod: "pod", Name: "c"}, "sleep")
	if err := p.Driver.Start(p.ctx, spec); !errors.Is(err, container.ErrNotAllowed) {
		p.t.Errorf("without permission: got %v, want ErrNotAllowed", err)
	}
	spec.Security.Allowed.Privileged = true
	p.must(p.Driver.Start(p.ctx, spec))
}
