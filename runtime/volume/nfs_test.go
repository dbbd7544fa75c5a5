package volume

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestNFSSplitOptions(t *testing.T) {
	for _, tt := range []struct {
		options string
		want    string
	}{
		{"", "flags 0, version , port 2049, rest []"},
		{"nfsvers=4.1 hard noatime", fmt.Sprintf("flags %d, version 4.1, port 2049, rest [hard]", unix.MS_NOATIME)},
		{"vers=3,nolock,port=2050,rsize=1048576 ro _netdev retry=2", fmt.Sprintf("flags %d, version 3, port 2050, rest [nolock port=2050 rsize=1048576]", unix.MS_RDONLY)},
	} {
		n := NFS{Options: strings.Fields(tt.options)}
		flags, version, port, rest := n.split()
		if got := fmt.Sprintf("flags %d, version %s, port %s, rest %v", flags&^unix.MS_NODEV, version, port, rest); got != tt.want || flags&unix.MS_NODEV == 0 {
			t.Errorf("%q: got %s, want %s", tt.options, got, tt.want)
		}
	}
}

func TestNFSErrors(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(l.Addr().String())
	l.Close()
	n := NFS{Server: "127.0.0.1", Options: []string{"port=" + port}}
	if err := n.mount(t.Context(), "/data", t.TempDir(), unix.Mount); err == nil || !strings.Contains(err.Error(), "nfs server 127.0.0.1 is not responding") {
		t.Errorf("mount from a closed port = %v, want an error that the server is not responding", err)
	}
	for cause, want := range map[error]string{unix.ENODEV: "modprobe nfs", unix.EPROTONOSUPPORT: "nfsvers=3", unix.EACCES: "denied access to this node"} {
		if err := n.explain("/data", cause); !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestNFSVersionNegotiation(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	for _, tt := range []struct {
		options string
		results map[string]error // by version; others are not supported
		tried   string
		want    error
	}{
		{"", map[string]error{"4.2": nil}, "4.2", nil},
		{"nfsvers=4", map[string]error{"4.1": nil}, "4.2 4.1", nil},
		{"vers=4", map[string]error{"4.2": unix.EINVAL, "4.0": nil}, "4.2 4.1 4.0", nil},
		{"v4", map[string]error{"4.2": unix.ENOENT}, "4.2", unix.ENOENT},
		{"vers=4", map[string]error{"4.2": unix.EACCES}, "4.2 4.1 4.0", unix.EACCES},
		{"", nil, "4.2 4.1 4.0", unix.EPROTONOSUPPORT},
		{"nfsvers=4.1", nil, "4.1", unix.EPROTONOSUPPORT},
		{"vers=4,minorversion=1", map[string]error{"4": nil}, "4", nil},
		{"nfsvers=3", map[string]error{"3": nil}, "3", nil},
	} {
		var tried []string
		n := NFS{Server: "127.0.0.1", Options: []string{tt.options, "port=" + port}}
		err := n.mount(t.Context(), "/data", "/mnt", func(_, _, _ string, _ uintptr, data string) error {
			version, _, _ := strings.Cut(strings.TrimPrefix(data, "vers="), ",")
			tried = append(tried, version)
			if err, ok := tt.results[version]; ok {
				return err
			}
			return unix.EPROTONOSUPPORT
		})
		if got := strings.Join(tried, " "); got != tt.tried || !errors.Is(err, tt.want) {
			t.Errorf("%q: tried %s, got %v; want %s, %v", tt.options, got, err, tt.tried, tt.want)
		}
	}
}
