package lab

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// TestMain lets the test binary act as skeind. Labs re-execute it as the shim, agent and forwarder,
// with the arguments that skeind would get.
func TestMain(m *testing.M) {
	if os.Args[0] == "skeeper" {
		os.Exit(runIdleShim(os.Args[1]))
	}
	if len(os.Args) < 2 {
		os.Exit(m.Run())
	}
	var err error
	switch os.Args[1] {
	case "run":
		err = fakeShim(os.Args[2:])
	case "agent":
		err = fakeAgent(os.Args[2:])
	case "container":
		err = unix.Pause() // blocks until killed
	case "mirror":
		err = fakeMirror(os.Args[2], os.Args[3])
	case "lab":
		app := &cli.App{Name: "skeind", Commands: []*cli.Command{Command()}, ExitErrHandler: func(*cli.Context, error) {}}
		ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM)
		err = app.RunContext(ctx, os.Args)
		stop()
	default:
		os.Exit(m.Run())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "skeind: "+err.Error())
		os.Exit(1)
	}
}

type fakeNode struct {
	name, data, socket, cgroup, advertise, token string
	init                                         bool
	join                                         []string
}

func parseFakeNode(args []string) (*fakeNode, error) {
	s := &fakeNode{}
	f := flag.NewFlagSet("run", flag.ContinueOnError)
	f.StringVar(&s.name, "name", "", "")
	f.StringVar(&s.data, "data-dir", "", "")
	f.StringVar(&s.socket, "socket", "", "")
	f.StringVar(&s.cgroup, "cgroup-parent", "", "")
	f.StringVar(&s.advertise, "advertise", "", "")
	f.StringVar(&s.token, "token-file", "", "")
	f.BoolVar(&s.init, "init", false, "")
	f.Bool("demo-images", false, "")
	f.String("way-out", "", "")
	f.String("listen", "", "")
	f.Func("join", "", func(v string) error { s.join = append(s.join, v); return nil })
	return s, f.Parse(args)
}

func (s *fakeNode) path(parts ...string) string {
	return filepath.Join(append([]string{s.data}, parts...)...)
}

func (s *fakeNode) has(parts ...string) bool {
	_, err := os.Stat(s.path(parts...))
	return err == nil
}

// fakeShim restarts the agent whenever it exits, unless the hold file exists.
func fakeShim(args []string) error {
	s, err := parseFakeNode(args)
	if err != nil {
		return err
	}
	if !s.has("joined") && !s.init && len(s.join) == 0 {
		return errors.New("no cluster: give --init or --join")
	}
	pid := func(name string, pid int) error {
		return atomicfile.WriteUnsynced(s.path("keeper", name), []byte(strconv.Itoa(pid)+"\n"))
	}
	if err := pid("keeper.pid", os.Getpid()); err != nil {
		return err
	}
	for {
		if s.has("keeper", "hold") {
			time.Sleep(5 * time.Millisecond) // poll for the removal of the hold file
			continue
		}
		cmd := exec.Command("/proc/self/exe", append([]string{"agent"}, args...)...)
		cmd.Stdout = os.Stdout
		cmd.Stderr = os.Stderr
		if err := cmd.Start(); err != nil {
			return err
		}
		if err := pid("agent.pid", cmd.Process.Pid); err != nil {
			return err
		}
		_ = cmd.Wait()
	}
}

// fakeAgent joins the cluster, starts a container that outlives it, and replies with its name on
// TCP and UDP.
func fakeAgent(args []string) error {
	s, err := parseFakeNode(args)
	if err != nil {
		return err
	}
	if len(s.join) > 0 && !s.has("joined") {
		token, err := os.ReadFile(s.token)
		if err != nil || strings.TrimSpace(string(token)) != "skein1-lab" {
			return fmt.Errorf("join %s with token %q: %w", s.join, token, err)
		}
		c, err := net.Dial("tcp", s.join[0])
		if err != nil {
			return err
		}
		_ = c.Close()
	}
	if err := atomicfile.Write(s.path("joined"), nil); err != nil {
		return err
	}
	if err := s.container(); err != nil {
		return err
	}
	tcp, err := net.Listen("tcp4", ":7373")
	if err != nil {
		return err
	}
	go func() {
		for {
			c, err := tcp.Accept()
			if err != nil {
				return
			}
			_, _ = c.Write([]byte(s.name))
			_ = c.Close()
		}
	}()
	udp, err := net.ListenPacket("udp4", ":7373")
	if err != nil {
		return err
	}
	go func() {
		b := make([]byte, 64)
		for {
			_, from, err := udp.ReadFrom(b)
			if err != nil {
				return
			}
			_, _ = udp.WriteTo([]byte(s.name), from)
		}
	}()
	_ = os.Remove(s.socket)
	l, err := net.Listen("unix", s.socket)
	if err != nil {
		return err
	}
	server := connect.NewServer()
	skeinv1connect.RegisterClusterServiceHandler(server, &fakeAPI{s: s})
	skeinv1connect.RegisterImageServiceHandler(server, fakeImages{})
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server)
	return (&http.Server{Handler: mux, ReadHeaderTimeout: time.Second}).Serve(l)
}

// container creates the same resources as a real container: a mount, and a process with its own
// cgroup and network namespace.
func (s *fakeNode) container() error {
	if text, err := os.ReadFile(s.path("container.pid")); err == nil {
		pid, _ := strconv.Atoi(string(text))
		if _, ok := findProcess(pid); ok {
			return nil
		}
	}
	mounted := s.path("run", "root fs")
	if err := os.MkdirAll(mounted, 0o700); err != nil {
		return err
	}
	if err := unix.Mount("lab", mounted, "tmpfs", 0, ""); err != nil {
		return err
	}
	cmd := exec.Command("/proc/self/exe", "container")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Cloneflags: unix.CLONE_NEWNET}
	if err := cmd.Start(); err != nil {
		return err
	}
	all, err := mounts()
	if err != nil {
		return err
	}
	pid := []byte(strconv.Itoa(cmd.Process.Pid))
	for _, m := range all {
		if m.kind != "cgroup2" && !strings.HasSuffix(m.point, "freezer") && !strings.HasSuffix(m.point, "pids") {
			continue
		}
		dir := filepath.Join(m.point, s.cgroup, "pod", "web")
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, "cgroup.procs"), pid, 0o600); err != nil {
			return err
		}
	}
	return os.WriteFile(s.path("container.pid"), pid, 0o600)
}

// fakeImages has the demo images.
type fakeImages struct {
	skeinv1connect.UnimplementedImageServiceHandler
}

func (fakeImages) ListImages(context.Context, *skeinv1.ListImagesRequest) (*skeinv1.ListImagesResponse, error) {
	resp := &skeinv1.ListImagesResponse{}
	for i := range demoImages {
		resp.Images = append(resp.Images, &skeinv1.ImageEntry{Pushed: true, References: []string{fmt.Sprint("skein/demo:v", i+1)}})
	}
	return resp, nil
}

type fakeAPI struct {
	skeinv1connect.UnimplementedClusterServiceHandler
	s *fakeNode
}

func (a *fakeAPI) Version(context.Context, *skeinv1.VersionRequest) (*skeinv1.VersionResponse, error) {
	return &skeinv1.VersionResponse{Node: a.s.name}, nil
}

func (a *fakeAPI) CreateToken(_ context.Context, req *skeinv1.CreateTokenRequest) (*skeinv1.CreateTokenResponse, error) {
	if req.GetRole() == "admin" {
		return &skeinv1.CreateTokenResponse{Token: "skeinp1-lab", CaPem: "ca of " + req.GetDescription()}, nil
	}
	return &skeinv1.CreateTokenResponse{Token: "skein1-lab"}, nil
}

// Get reports every node that has joined as a ready voter.
func (a *fakeAPI) Get(context.Context, *skeinv1.GetRequest) (*skeinv1.GetResponse, error) {
	paths, err := filepath.Glob(filepath.Join(filepath.Dir(filepath.Dir(a.s.socket)), "*", "data", "joined"))
	if err != nil {
		return nil, err
	}
	var items []string
	for _, p := range paths {
		items = append(items, fmt.Sprintf(`{"metadata":{"name":%q,"labels":{%q:"true"}},"status":{"conditions":[{"type":"Ready","status":"True"}]}}`,
			filepath.Base(filepath.Dir(filepath.Dir(p))), voterLabel))
	}
	return &skeinv1.GetResponse{Document: []byte(`{"kind":"List","items":[` + strings.Join(items, ",") + `]}`)}, nil
}
