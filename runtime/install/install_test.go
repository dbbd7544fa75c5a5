package install

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// A fakeHost is a System and a Service in a temporary directory. A program, and also a Debian
// package, is a file that holds a version. The version selects the behavior.
type fakeHost struct {
	t            *testing.T
	dir, program string
	boot         time.Time
	running      string // version of the agent
	reloaded     time.Time
	dpkg         string // version that dpkg has recorded; empty without dpkg
	starting     bool   // the service has no shim yet
	onEvent      func() // called before each action of the supervisor
}

func newFakeHost(t *testing.T, typ string) *fakeHost {
	h := &fakeHost{t: t, dir: t.TempDir(), boot: time.Now(), running: "v1", onEvent: func() {}}
	h.program = h.dir + "/usr/bin/skeind"
	h.write(h.program, "v1")
	if typ == TypeDeb {
		h.dpkg = "v1"
		h.write(h.dir+"/dpkg/info/skein.list", "")
	}
	return h
}

func (h *fakeHost) write(path, text string) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.RemoveAll(path), os.WriteFile(path, []byte(text), 0o755)); err != nil {
		h.t.Fatal(err)
	}
}

func read(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

func (h *fakeHost) system() System {
	now := func() Instant { return Instant{Boot: h.boot.String(), Uptime: time.Since(h.boot)} }
	return System{Run: h.run, Now: now, UnitDir: h.dir + "/units", DpkgDir: h.dir + "/dpkg"}
}

func (h *fakeHost) installer() *Installer {
	return New(Config{System: h.system(), Program: h.program, Version: h.running})
}

func (h *fakeHost) run(ctx context.Context, _ []string, program string, args ...string) (string, error) {
	h.onEvent()
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	last := args[len(args)-1]
	version := read(program)
	switch filepath.Base(program) + " " + args[0] {
	case "skeind version":
		if version == "foreign" {
			return "", unix.ENOEXEC
		}
		return fmt.Sprintf("skeind %s (go1, linux/%s, format 13)\n", version, runtime.GOARCH), nil
	case "skeind run":
		if version == "picky" {
			return "", errors.New("unknown flag")
		}
	case "systemctl show":
		return strconv.Itoa(os.Getppid()), nil
	case "systemctl start":
		h.starting = false
	case "systemctl restart":
		if h.starting {
			h.t.Error("the service is restarted while it starts")
		}
		if last == serviceUnit {
			h.running = read(h.program)
		}
	case "dpkg-query --listfiles":
		return "/.\n" + filepath.Dir(h.program) + "\n" + h.program + "\n" + h.dir + "/excluded\n", nil
	case "dpkg-query --status":
		return "Package: skein\nStatus: install ok installed\nVersion: " + h.dpkg + "\n", nil
	case "dpkg-deb --show":
		return "skein " + runtime.GOARCH, nil
	case "dpkg-deb --extract":
		h.write(last+h.program, read(args[1]))
	case "dpkg-deb --root-owner-group":
		h.write(last, read(args[len(args)-2]+h.program))
	case "dpkg --install":
		if !h.system().dpkgLocked() {
			h.t.Error("dpkg runs without the lock")
		}
		h.write(h.program, read(last))
		h.dpkg = read(last)
		if h.dpkg == "unconfigurable" {
			return "", errors.New("dependency problems")
		}
	}
	return "", nil
}

func (h *fakeHost) Reload() error {
	h.onEvent()
	if h.running == "shimless" || h.starting {
		return errors.New("the shim is not running")
	}
	h.running = read(h.program)
	h.reloaded = time.Now()
	return nil
}

func (h *fakeHost) Started() (bool, error) {
	if h.running == "crashes" || h.running == "shimless" || h.running == "crashes-later" && time.Since(h.reloaded) > 10*time.Second {
		return false, errors.New("the agent exited")
	}
	return h.running != "hangs", nil
}

func (*fakeHost) KillOldAgent() {}

func (h *fakeHost) Ready(context.Context, string) error {
	if h.running == "isolated" {
		return errors.New("there is no leader")
	}
	return nil
}

// stage stages a package with a version. An archive also has a file that the installation lacks.
func (h *fakeHost) stage(version string, names ...string) error {
	content := version
	if h.dpkg == "" {
		var b bytes.Buffer
		zip := gzip.NewWriter(&b)
		files := tar.NewWriter(zip)
		for _, name := range append(names, "bin/skeind", "share/added") {
			files.WriteHeader(&tar.Header{Name: "skein/" + name, Mode: 0o755, Size: int64(len(version))})
			files.Write([]byte(version))
		}
		files.Close()
		zip.Close()
		content = b.String()
	}
	h.write(h.dir+"/package", content)
	return h.installer().Stage(h.t.Context(), h.dir+"/package", "sum")
}

func (h *fakeHost) request(version string) {
	h.t.Helper()
	if err := errors.Join(h.stage(version), h.installer().Install(h.t.Context(), "ticket", "sum")); err != nil {
		h.t.Fatal(err)
	}
	if status := h.installer().Status(h.t.Context()); !status.Busy || read(h.program) != "v1" {
		h.t.Fatalf("after the request, got %+v and the program %s", status, read(h.program))
	}
}

func (h *fakeHost) supervise(ctx context.Context) error {
	s := Supervisor{System: h.system(), Dir: string(h.installer().active()), Service: func(_, _, _ string) Service { return h }, Logger: slog.New(slog.DiscardHandler)}
	return s.Run(ctx)
}

// want checks that the files, dpkg and the agent agree on a version.
func (h *fakeHost) want(version, failure string) {
	h.t.Helper()
	status := h.installer().Status(h.t.Context())
	if status.Busy || !strings.Contains(status.Failure, failure) || (failure == "") != (status.Failure == "") {
		h.t.Errorf("got %+v, want the failure %q", status, failure)
	}
	added := read(h.dir+"/usr/share/added") != ""
	if h.running != version || read(h.program) != version || h.dpkg != "" && h.dpkg != version || h.dpkg == "" && added != (version != "v1") {
		h.t.Errorf("running %s, installed %s, dpkg has %q, added file: %t; want %s", h.running, read(h.program), h.dpkg, added, version)
	}
}

func forEachType(t *testing.T, test func(t *testing.T, typ string)) {
	t.Parallel()
	for _, typ := range []string{TypeDeb, TypeArchive} {
		t.Run(typ, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, typ) }) })
	}
}

func TestInstallAndRevert(t *testing.T) {
	forEachType(t, func(t *testing.T, typ string) {
		h := newFakeHost(t, typ)
		h.request("v2")
		h.supervise(t.Context())
		h.supervise(t.Context()) // as at the next boot
		h.want("v2", "")
		if status := h.installer().Status(t.Context()); status.Previous != "v1" || status.Type != typ {
			t.Errorf("got %+v", status)
		}
		if err := errors.Join(h.installer().Revert(t.Context(), "second"), h.supervise(t.Context()), h.installer().Discard()); err != nil {
			t.Fatal(err)
		}
		h.want("v1", "")
		if left, _ := filepath.Glob(h.dir + "/u*/*/skein-upgrade*"); len(left) > 0 {
			t.Errorf("Discard left %v", left)
		}
	})
}

func TestDamagedJobBlocksNoUpgrade(t *testing.T) {
	forEachType(t, func(t *testing.T, typ string) {
		h := newFakeHost(t, typ)
		h.request("v2")
		h.supervise(t.Context())

		h.write(h.installer().active().join("job.json"), "\x00")
		if status := h.installer().Status(t.Context()); status.Busy || status.Previous != "v1" {
			t.Errorf("got %+v", status)
		}
	})
}

func TestBadBuildIsRolledBack(t *testing.T) {
	forEachType(t, func(t *testing.T, typ string) {
		failures := map[string]string{"crashes": "exited", "crashes-later": "exited", "shimless": "exited", "hangs": "did not start", "isolated": "no leader"}
		if typ == TypeDeb {
			failures["unconfigurable"] = "dependency problems"
		}
		for version, failure := range failures {
			h := newFakeHost(t, typ)
			h.request(version)
			h.supervise(t.Context())
			h.want("v1", failure)
		}
	})
}

func TestPowerLossAtEveryStep(t *testing.T) {
	forEachType(t, func(t *testing.T, typ string) {
		for _, version := range []string{"v2", "crashes"} {
			for step := 1; ; step++ {
				h := newFakeHost(t, typ)
				events := 0
				h.request(version)
				ctx, cut := context.WithCancel(t.Context())
				h.onEvent = func() {
					events++
					if events == step {
						cut()
					}
				}
				err := h.supervise(ctx)
				cut()
				if err == nil {
					break
				}
				time.Sleep(time.Minute)
				h.boot = time.Now()
				h.running = read(h.program)
				h.starting = true
				if !h.installer().Status(t.Context()).Busy {
					t.Errorf("%s, step %d: the host is idle before the supervisor has run", version, step)
				}
				h.supervise(t.Context())
				h.want("v1", "the node returned to v1")
			}
		}
	})
}

func TestExpiredRequestChangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newFakeHost(t, TypeDeb)
		h.request("v2")
		lock, err := h.system().lockDpkg() // as unattended-upgrades does
		if err != nil {
			t.Fatal(err)
		}
		h.supervise(t.Context())
		h.want("v1", "")
		if !h.installer().Status(t.Context()).Locked {
			t.Error("the lock is not reported")
		}
		lock.Close()
		if err := h.installer().Install(t.Context(), "again", "sum"); err != nil {
			t.Fatal(err)
		}
		h.boot = time.Now() // before the supervisor starts
		h.supervise(t.Context())
		h.want("v1", "")
	})
}

func TestStageRefuses(t *testing.T) {
	forEachType(t, func(t *testing.T, typ string) {
		h := newFakeHost(t, typ)
		refusals := map[string]error{"architecture": h.stage("foreign"), "would fail to start": h.stage("picky")}
		if typ == TypeArchive {
			refusals["invalid file name"] = h.stage("v2", "../../../escaped")
		}
		refusals["not staged"] = h.installer().Install(t.Context(), "ticket", "sum")
		h.want("v1", "")
		h.running = "v0"
		refusals["v1 is installed, but v0 is running"] = h.stage("v2")
		for want, err := range refusals {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

func TestOnlyTheServiceControlsTheHost(t *testing.T) {
	t.Parallel()
	for cgroups, want := range map[string]bool{
		"0::/system.slice/skein.service\n":                                   true,
		"3:cpu:/\n1:name=systemd:/lab/h1/system.slice/skein.service\n":       true,
		"0::/system.slice/ci-skein.service\n":                                false,
		"0::/system.slice/skein.service/lab\n":                               false,
		"0::/user.slice/user-0.slice/session-1.scope\n":                      false,
		"0::/user.slice/user-0.slice/user@0.service/app.slice/skein.service": false,
		"0::/\n": false,
	} {
		if got := inUnit(cgroups, serviceUnit); got != want {
			t.Errorf("inUnit(%q) = %t", cgroups, got)
		}
	}
	other := System{Run: func(_ context.Context, _ []string, _ string, args ...string) (string, error) {
		if args[0] != "show" {
			t.Errorf("ran systemctl %v", args)
		}
		return "0\n", nil
	}}
	if other.Reboot(t.Context()) == nil {
		t.Error("an agent that is not the service's rebooted the host")
	}
}
