package runc

import (
	"strings"
	"testing"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skein-dev/skein/runtime/container"
)

func TestCheckSources(t *testing.T) {
	t.Parallel()
	d := &Driver{cfg: Config{RunDir: "/run/skein", Volumes: []string{"/var/lib/skein/volumes", "/run/skein/volumes"}}}
	bind := func(source string) specs.Mount { return specs.Mount{Type: "bind", Source: source, Destination: "/x"} }
	for name, tt := range map[string]struct {
		mount   specs.Mount
		host    bool
		wantErr string
	}{
		"own disk volume":                 {mount: bind("/var/lib/skein/volumes/p1/data")},
		"own file volume":                 {mount: bind("/run/skein/volumes/p1/files/conf")},
		"own subPath":                     {mount: bind("/run/skein/volumes/p1/sub/web.0/1")},
		"own shared memory":               {mount: bind("/run/skein/pods/p1/shm")},
		"another Pod's volume":            {mount: bind("/run/skein/volumes/p2/files/conf"), wantErr: "does not belong to the Pod"},
		"Pod with the same prefix":        {mount: bind("/run/skein/volumes/p11/files/conf"), wantErr: "does not belong to the Pod"},
		"escape with dot-dot":             {mount: bind("/run/skein/volumes/p1/../p2/files/conf"), wantErr: "does not belong to the Pod"},
		"retained data":                   {mount: bind("/run/skein/volumes/.kept"), wantErr: "does not belong to the Pod"},
		"direct host path":                {mount: bind("/etc"), wantErr: "does not belong to the Pod"},
		"direct host path with HostPaths": {mount: bind("/etc"), host: true, wantErr: "does not belong to the Pod"},
		"bind via option":                 {mount: specs.Mount{Type: "none", Source: "/etc", Destination: "/x", Options: []string{"rbind"}}, wantErr: "does not belong to the Pod"},
		"host file system":                {mount: specs.Mount{Type: "ext4", Source: "/dev/sda1", Destination: "/x"}, wantErr: "mount of /dev/sda1"},
		"staged host path":                {mount: bind("/run/skein/volumes/p1/host/web.0/0"), wantErr: "does not allow"},
		"staged host path with HostPaths": {mount: bind("/run/skein/volumes/p1/host/web.0/0"), host: true},
		"private tmpfs":                   {mount: specs.Mount{Type: "tmpfs", Source: "tmpfs", Destination: "/x"}},
	} {
		c := container.Spec{ID: container.ID{Pod: "p1", Name: "web"}, Security: container.Security{Allowed: container.Allowed{HostPaths: tt.host}}}
		err := d.checkSources(&specs.Spec{Mounts: []specs.Mount{tt.mount}}, c)
		if (err == nil) != (tt.wantErr == "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) {
			t.Errorf("%s: got %v, want %q", name, err, tt.wantErr)
		}
	}
}
