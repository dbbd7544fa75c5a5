package runc

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skein-dev/skein/runtime/container"
)

func TestLookupUser(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	write("usr/passwd", "root:x:0:0::/:/bin/sh\nbroken\nredis:x:999:998:::\nhuge:x:4294967295:0:::\nodd:x:nine:9:::\n\n")
	members := strings.Repeat("somebody-else,", 20000) // 280 KB in one line
	write("etc/group", "root:x:0:\nredis:x:998:\nall:x:100:"+members+"me\nlog:x:44:adm,redis\nbad:x:-1:redis\ndisk:x:6:root,redis\n")
	// An absolute symlink must resolve in the image, not on the host.
	if err := os.Symlink("/usr/passwd", filepath.Join(root, "etc/passwd")); err != nil {
		t.Fatal(err)
	}
	tests := map[string]struct {
		user   string
		groups []uint32
		want   specs.User
		err    string
	}{
		"empty user":                  {user: "", want: specs.User{AdditionalGids: []uint32{6}}},
		"user name":                   {user: "redis", want: specs.User{UID: 999, GID: 998, AdditionalGids: []uint32{44, 6}}},
		"UID with entry":              {user: "999", want: specs.User{UID: 999, GID: 998, AdditionalGids: []uint32{44, 6}}},
		"UID without entry":           {user: "1000", want: specs.User{UID: 1000}},
		"name and group name":         {user: "redis:log", want: specs.User{UID: 999, GID: 44}},
		"name and GID":                {user: "redis:7", want: specs.User{UID: 999, GID: 7}},
		"numbers":                     {user: "1:2", groups: []uint32{3}, want: specs.User{UID: 1, GID: 2, AdditionalGids: []uint32{3}}},
		"requested and image groups":  {user: "redis", groups: []uint32{44, 5}, want: specs.User{UID: 999, GID: 998, AdditionalGids: []uint32{44, 5, 6}}},
		"group only":                  {user: ":log", want: specs.User{GID: 44}},
		"unknown user":                {user: "me", err: `user "me"`},
		"unknown group":               {user: "redis:me", err: `group "me"`},
		"UID out of range":            {user: "2147483648", err: "out of range"},
		"UID overflows 64 bits":       {user: "99999999999999999999", err: "out of range"},
		"GID out of range":            {user: "0:4294967295", err: "out of range"},
		"entry with UID out of range": {user: "huge", err: `user "huge"`},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			got, err := lookupUser(root, tt.user, tt.groups)
			if tt.err != "" {
				if err == nil || !strings.Contains(err.Error(), tt.err) {
					t.Errorf("got %v, want %q", err, tt.err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("user (-want +got):\n%s", diff)
			}
		})
	}
	for user, want := range map[string][]uint32{"redis:7": {44, 6}, "999:44": {6}, ":7": {6}, "1000:7": nil} {
		u, err := lookupUser(root, user, nil)
		if err == nil {
			u, err = withGroups(root, user, u)
		}
		if err != nil || !slices.Equal(u.AdditionalGids, want) {
			t.Errorf("%s with image groups: got %v, %v, want %v", user, u.AdditionalGids, err, want)
		}
	}
}

func TestLookupUserStaysInImage(t *testing.T) {
	t.Parallel()
	for name, fill := range map[string]func(etc string) error{
		"no files":         func(string) error { return nil },
		"escaping symlink": func(etc string) error { return os.Symlink("../../../../../../etc/passwd", etc+"/passwd") },
		"named pipe":       func(etc string) error { return syscall.Mkfifo(etc+"/passwd", 0o644) },
		"directory":        func(etc string) error { return os.Mkdir(etc+"/passwd", 0o755) },
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			etc := filepath.Join(root, "etc")
			if err := errors.Join(os.Mkdir(etc, 0o755), fill(etc)); err != nil {
				t.Fatal(err)
			}
			if u, err := lookupUser(root, "daemon", nil); err == nil { // exists on the host
				t.Errorf("lookupUser = %+v, want an error for a user that exists only on the host", u)
			}
		})
	}
}

func TestParseCgroups(t *testing.T) {
	t.Parallel()
	const mixed = `24 1 0:5 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755
25 24 0:6 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct
26 24 0:7 / /sys/fs/cgroup/memory rw shared:9 - cgroup cgroup rw,memory
27 24 0:8 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw
28 24 0:8 / /var/lib/other/sys/fs/cgroup rw - cgroup2 cgroup2 rw
`
	c := parseCgroups(mixed, false)
	want := []string{"/sys/fs/cgroup/cpu,cpuacct", "/sys/fs/cgroup/memory", "/sys/fs/cgroup/unified"}
	if diff := cmp.Diff(want, c.roots); diff != "" {
		t.Errorf("hierarchies (-want +got):\n%s", diff)
	}
	if got := c.file("/skein/p/c", "cpuacct", "cpuacct.usage"); got != "/sys/fs/cgroup/cpu,cpuacct/skein/p/c/cpuacct.usage" {
		t.Errorf("v1: file = %s, want a path under the cpu,cpuacct mount", got)
	}
	c = parseCgroups("30 1 0:9 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n", true)
	if diff := cmp.Diff([]string{"/sys/fs/cgroup"}, c.roots); diff != "" {
		t.Errorf("hierarchies (-want +got):\n%s", diff)
	}
	if got := c.file("/skein/p/c", "memory", "memory.events"); got != "/sys/fs/cgroup/skein/p/c/memory.events" {
		t.Errorf("v2: file = %s, want a path under the unified mount", got)
	}
}

func TestParseUsage(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		text    [5]string
		unified bool
		want    container.Usage
	}{
		"v1": {
			text: [5]string{
				"1000\n", "cache 5\ninactive_file 1\ntotal_cache 550\ntotal_rss 400\ntotal_inactive_file 300\ntotal_active_file 200\n", "2000000000\n", "7\n",
				"nr_periods 9\nnr_throttled 4\nthrottled_time 5000\n",
			},
			want: container.Usage{
				CPU: 2 * time.Second, Periods: 9, Throttled: 4, ThrottledTime: 5 * time.Microsecond,
				MemoryBytes: 700, ChargedBytes: 1000, AnonymousBytes: 400, FileBytes: 550, UnreclaimedBytes: 500, PIDs: 7,
			},
		},
		"v2": {
			text: [5]string{
				"1000\n", "anon 400\nfile 550\ninactive_file 300\nactive_file 200\nslab_reclaimable 10\n",
				"usage_usec 2000000\nuser_usec 1\nnr_periods 9\nnr_throttled 4\nthrottled_usec 5\n", "7\n",
			},
			unified: true,
			want: container.Usage{
				CPU: 2 * time.Second, Periods: 9, Throttled: 4, ThrottledTime: 5 * time.Microsecond,
				MemoryBytes: 700, ChargedBytes: 1000, AnonymousBytes: 400, FileBytes: 550, UnreclaimedBytes: 490, PIDs: 7,
			},
		},
		"inconsistent files": {
			text: [5]string{"100\n", "total_inactive_file 300\n", "1\n", "1\n"},
			want: container.Usage{CPU: 1, ChargedBytes: 100, PIDs: 1},
		},
	}
	for name, tt := range tests {
		if diff := cmp.Diff(tt.want, parseUsage(tt.text, tt.unified)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestSeal(t *testing.T) {
	t.Parallel()
	data, err := os.ReadFile("/bin/sh")
	if err != nil {
		t.Fatal(err)
	}
	f, err := Seal("prog", data)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte("x"), 0); !errors.Is(err, syscall.EPERM) {
		t.Errorf("WriteAt = %v, want EPERM", err)
	}
	if err := f.Truncate(0); !errors.Is(err, syscall.EPERM) {
		t.Errorf("Truncate = %v, want EPERM", err)
	}
	path := filepath.Join("/proc", "self", "fd", "3")
	cmd := exec.Command(path, "-c", "echo sealed")
	cmd.Args[0] = "sh"
	cmd.ExtraFiles = []*os.File{f}
	if out, err := cmd.Output(); err != nil || string(out) != "sealed\n" {
		t.Errorf("running the sealed program returned %q, %v; want \"sealed\"", out, err)
	}
}

func TestKeyedMutexFreesLocks(t *testing.T) {
	t.Parallel()
	var k keyedMutex[string]
	first := k.lock("a")
	other := k.lock("b")
	shared, shared2 := k.rlock("c"), k.rlock("c")
	for _, unlock := range []func(){first, other, shared, shared2} {
		unlock()
	}
	if len(k.locks) != 0 {
		t.Errorf("got %d locks, want 0", len(k.locks))
	}
}

func TestCheckID(t *testing.T) {
	t.Parallel()
	for _, id := range []container.ID{
		{Pod: "", Name: "c"},
		{Pod: "..", Name: "c"},
		{Pod: "a/b", Name: "c"},
		{Pod: ".hidden", Name: "c"},
		{Pod: "p", Name: ""},
		{Pod: "p", Name: "a.b"},
		{Pod: "p", Name: "../c"},
		{Pod: "p", Name: "c", Attempt: -1},
		{Pod: strings.Repeat("p", 200), Name: "c"},
		{Pod: "p\x00", Name: "c"},
	} {
		if err := checkID(id); err == nil {
			t.Errorf("checkID(%+v) succeeded", id)
		}
	}
	if err := checkID(container.ID{Pod: "0f3c-11", Name: "web_1", Attempt: 3}); err != nil {
		t.Error(err)
	}
}
