package agenttest

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/docker/hostjobs"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// A blogInDocker is the blog with a Docker engine on its last machine. There, only its web service listens.
type blogInDocker struct {
	*blog
	engine *enginetest.Engine
	client *apiClient
	record dockerproject.Project

	port uint16
	page string
}

// dockerHost is the agent's view of a blogInDocker. Only the web service has a PID.
type dockerHost struct{ *blogInDocker }

func (h dockerHost) Connect() *dockerengine.Client { return h.engine.Client() }
func (dockerHost) DaemonPID() int                  { return 1 }
func (dockerHost) HasSocket() bool                 { return true }
func (h dockerHost) IsAlive(id string, _ int) bool { return h.engine.Get(id).State.Running }

func (dockerHost) SetBootAddresses([]netip.Addr) error    { return nil }
func (dockerHost) Jobs([]hostjobs.Project) []hostjobs.Job { return nil }

func (h dockerHost) Kill(id string, _ int) error {
	h.engine.Edit(id, func(c *dockerengine.Container) { c.State.Running = false })
	return nil
}

func (h dockerHost) Listeners(pid int) ([]netip.AddrPort, error) {
	if pid == 0 {
		return nil, nil
	}
	return []netip.AddrPort{netip.AddrPortFrom(netip.IPv4Unspecified(), h.port)}, nil
}

func (h dockerHost) Dial(_ context.Context, _ int, network, address string) (net.Conn, error) {
	serve := func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, h.page) }
	return containertest.HTTP(h.port, http.HandlerFunc(serve))(network, address)
}

// handToDocker takes the blog down, and begins its move from Docker.
func (b *blog) handToDocker(port uint16, page string) *blogInDocker {
	m := b.machines[len(b.machines)-1]
	d := &blogInDocker{blog: b, engine: enginetest.New(b.test), client: b.newClient(0, b.machines[0]), port: port, page: page}
	b.test.Cleanup(d.client.close)
	d.record = dockerproject.Project{Namespace: blogName, Spec: dockerproject.Spec{Node: m.Name, Name: blogName, EngineRoot: d.engine.RootDir}}
	for _, service := range shopServices {
		c := enginetest.Compose(blogName, service)
		if service == shopWeb {
			c.State.Pid = 10
		}
		d.record.Containers = append(d.record.Containers, dockerproject.Container{ID: d.engine.Add(c), Service: service, Running: true})
	}

	b.run(b.owner, "down", "-p", blogName)
	configure := m.configure
	m.configure = func(cfg *agent.Config, proc *process) {
		configure(cfg, proc)
		cfg.Host.Docker = dockerHost{d}
	}
	b.Kill(m)
	b.Start(m)
	b.pass(30 * time.Second)

	d.setPhase(dockerproject.InPreparing)
	return d
}

func (d *blogInDocker) setPhase(phase dockerproject.Phase) {
	d.test.Helper()
	d.record.Phase = phase
	data, err := json.Marshal(&d.record)
	d.check(err)

	response, err := d.client.PutDockerProjects(d.ctx, &skeinv1.PutDockerProjectsRequest{Projects: [][]byte{data}})
	d.check(err)
	d.check(json.Unmarshal(response.GetProjects()[0], &d.record))
}

// moveIn takes the baseline, and starts the blog in skein.
func (d *blogInDocker) moveIn() {
	_, err := d.client.TakeDockerBaseline(d.ctx, &skeinv1.TakeDockerBaselineRequest{Namespace: blogName})
	d.check(err)
	d.setPhase(dockerproject.InStarting)
	d.deploy("1")
}

func (d *blogInDocker) verdict() *skeinv1.JudgeDockerMoveResponse {
	stream, err := d.client.JudgeDockerMove(d.ctx, &skeinv1.JudgeDockerMoveRequest{Namespaces: []string{blogName}})
	d.check(err)
	defer func() { _ = stream.Close() }()

	for {
		message, err := stream.Receive()
		d.check(err)
		if message.GetDone() {
			return message
		}
	}
}

func TestMoveIsJudgedAgainstDocker(t *testing.T) {
	for name, tt := range map[string]struct {
		port   uint16
		page   string
		reason string // empty if it passes
	}{
		"alike":        {port: 8000},
		"another page": {port: 8000, page: "<html><title>My blog</title></html>", reason: `its title was "My blog"`},
		"closed port":  {port: 9000, reason: "port 9000 was open before"},
	} {
		t.Run(name, func(t *testing.T) {
			inBlog(t, func(b *blog) {
				d := b.handToDocker(tt.port, tt.page)
				d.moveIn()
				before := b.containers(shopServices...)

				verdict := d.verdict()
				if verdict.GetPassed() != (tt.reason == "") || !strings.Contains(verdict.GetReason(), tt.reason) {
					b.test.Errorf("got %v, want the reason %q", verdict, tt.reason)
				}
				b.expectUntouched(before)
			})
		})
	}
}

func TestProjectOfDockerDoesNotRunInSkein(t *testing.T) {
	inBlog(t, func(b *blog) {
		d := b.handToDocker(8000, "")
		b.expectExit(b.launchApply(b.ci, "2"), exitFailed, "from Docker has not finished", "apply --from-docker")
		b.expectText(b.run(b.owner, "status"), "was interrupted")

		d.moveIn()
		b.deploy("2")
		d.setPhase(dockerproject.Moved)
		d.engine.Edit(blogName+"-db-1", func(c *dockerengine.Container) { c.State.Running = true })
		b.pass(time.Second)
		b.expectText(b.run(b.ci, "status"), "Docker started blog-db-1", "both sides ran")
		b.expectVersion("2")

		d.setPhase(dockerproject.OutStopping)
		b.manage("delete", "pods", "--all")
		d.setPhase(dockerproject.Returned)
		b.pass(time.Minute)
		if running := b.containers(shopServices...); len(running) > 0 {
			b.test.Errorf("skein runs %q", running)
		}
		b.expectText(b.manage("get", "pods"), "WaitingForDocker")
		b.expectText(b.refused(exitFailed, "rollout", "undo"), "belongs to Docker", "apply --from-docker -p blog")

		b.run(b.owner, "delete", "namespace", blogName)
		b.await("the record is deleted", func() string {
			list, err := d.client.ListDockerProjects(b.ctx, &skeinv1.ListDockerProjectsRequest{})
			if err != nil || len(list.GetProjects()) > 0 {
				return "it is not"
			}
			return ""
		})
	})
}
