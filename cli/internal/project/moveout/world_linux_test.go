package moveout

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectinprocess"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clitest"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	shopFile = `name: shop
services:
  web:
    image: web:1
    environment: {PASSWORD: "${PASSWORD}"}
    env_file: web.env
    volumes: ["./uploads:/uploads", "data:/data", "shared:/shared", "./site.conf:/site.conf:ro"]
    networks: [proxy]
  debug: {image: debug, profiles: [debug]}
volumes:
  data:
  shared: {external: true, name: Shared_Files}
networks:
  proxy: {external: true}
`
	password = "it's $5 \"net\"\n\\ #"
)

// A world is a server with Docker and the directory of the project shop, which skein runs. Only the cluster
// has its variables.
type world struct {
	*command

	t            *testing.T
	dir          string
	engine       *enginetest.Engine
	state        *state
	imageVolumes []string
	composed     []string // the arguments of Compose
	guarded      bool     // the node turns off the restart policy of a new container
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, dir: resolveLinks(t.TempDir()), engine: enginetest.New(t), imageVolumes: []string{"/spool"}}
	w.write("compose.yaml", shopFile)
	w.write("site.conf", "")
	w.write(".env", "OTHER=1")

	server := connect.NewServer()
	skeinv1connect.RegisterImageServiceHandler(server, imageHandler{world: w})
	skeinv1connect.RegisterClusterBackupServiceHandler(server, exportHandler{})
	skeinv1connect.RegisterProjectNetworkServiceHandler(server, networkHandler{})
	rpc := connect.NewClient(connectinprocess.New(server))
	inputs, _ := json.Marshal(map[string]any{
		"values": map[string]string{"PASSWORD": password}, "files": map[string]string{"web.env": "A=b\n", "../outside": "x"},
	})
	record, _ := json.Marshal(map[string]any{"metadata": map[string]string{"name": compose.RecordName}, "data": map[string][]byte{"inputs": inputs}})
	cluster := &client.Cluster{
		ImageServiceClient: skeinv1connect.NewImageServiceClient(rpc), ClusterBackupServiceClient: skeinv1connect.NewClusterBackupServiceClient(rpc),
		ProjectNetworkServiceClient: skeinv1connect.NewProjectNetworkServiceClient(rpc),
		ClusterServiceClient: clitest.ListsByKind{
			Documents: map[string]string{"secrets": `{"kind": "List", "items": [` + string(record) + `]}`},
			Failures:  map[string]connect.Code{"persistentvolumeclaims": connect.CodeUnavailable}, // no dry run of the files
		},
	}

	session := &cmdutil.Session{Stdout: t.Output(), Stderr: t.Output(), Now: time.Now}
	host := &handover.Host{Session: session, Engine: w.engine.Client(), Node: "n1", Info: dockerengine.Info{DockerRootDir: w.engine.RootDir}}
	t.Cleanup(host.Engine.Close)
	opt := &options.Options{Session: session, Connect: func() (*client.Cluster, error) { return cluster, nil }}
	w.command = &command{Host: host, opt: opt, cluster: cluster, compose: w.runFakeCompose}

	w.state = &state{namespace: "shop", record: dockerproject.Project{Namespace: "shop"}, file: w.dir + "/compose.yaml"}
	w.state.services = []service{{name: "web", image: "web:1", digest: "sha256:d1", replicas: 1, node: "n2"}}
	w.addClaim("uploads", "dir:uploads", "/uploads")
	w.addClaim("data", "volume:data", "/data")
	w.addClaim("shared-files", "", "/shared")
	w.addClaim("spool", "anonymous:web:/spool", "/spool")
	return w
}

// A networkHandler has the record of one of the project's networks, and that of another network.
type networkHandler struct {
	skeinv1connect.UnimplementedProjectNetworkServiceHandler
}

func (networkHandler) GetProjectNetwork(context.Context, *skeinv1.GetProjectNetworkRequest) (*skeinv1.GetProjectNetworkResponse, error) {
	return &skeinv1.GetProjectNetworkResponse{
		Spec: []byte(`{"networks": [{"name": "proxy"}, {"name": "shop_default"}]}`),
		DockerNetworks: [][]byte{
			[]byte(`{"name": "shop_default", "node": "n1", "subnet": "172.20.0.0/16", "gateway": "172.20.0.1"}`), []byte(`{"name": "other", "node": "n1"}`),
		},
	}, nil
}

func (w *world) addClaim(name, source, target string) {
	w.state.claims = append(w.state.claims, claim{
		name: name, annotations: map[string]string{compose.SourceAnnotation: source}, volume: &skeinv1.VolumeInfo{UsedBytes: 1 << 10},
	})
	if target != "" {
		w.addMount(live.Mount{Claim: name, Target: target})
	}
}

func (w *world) addMount(m live.Mount) {
	w.state.services[0].mounts = append(w.state.services[0].mounts, m)
}

// addStoppedUpdater adds a service that the move in has left stopped.
func (w *world) addStoppedUpdater(ranInDocker bool) {
	w.edit("  debug:", "  updater: {image: watchtower, volumes: ['/var/run/docker.sock:/var/run/docker.sock']}\n  debug:")
	w.state.services = append(w.state.services, service{name: "updater", image: "watchtower"})
	w.state.record.Containers = []dockerproject.Container{{Service: "updater", Running: ranInDocker, Unready: true}}
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) write(name, text string) {
	w.check(os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o644))
}

func (w *world) edit(from, to string) {
	w.write("compose.yaml", strings.Replace(shopFile, from, to, 1))
}

// addContainer creates web's container as Compose would, with an image.
func (w *world) addContainer(image string) {
	c := enginetest.Compose("shop", "web")
	c.State.Running = false
	c.Image = image
	c.Config.Image = "web:1"
	if w.guarded {
		c.HostConfig.RestartPolicy = dockerengine.RestartPolicy{Name: "no"}
	}
	c.Mounts = []dockerengine.Mount{{Type: "bind", Source: w.dir + "/uploads", Destination: "/uploads"}}
	for target, name := range map[string]string{"/data": "shop_data", "/shared": "Shared_Files", "/spool": strings.Repeat("a", 64)} {
		c.Mounts = append(c.Mounts, dockerengine.Mount{Type: "volume", Name: w.engine.AddVolume(dockerengine.Volume{Name: name}).Name, Destination: target})
	}
	w.engine.Add(c)
}

// cameFromDocker leaves the container and the record of a move into skein.
func (w *world) cameFromDocker(image string) {
	w.engine.AddImage(dockerengine.Image{ID: image, RepoTags: []string{"web:1"}}, nil)
	w.addContainer(image)
	w.state.record.Spec = dockerproject.Spec{Phase: dockerproject.Moved, Name: "shop", Directory: w.dir, Files: []string{w.dir + "/compose.yaml"}}
}

func (w *world) runFakeCompose(ctx context.Context, _ []string, args ...string) error {
	w.composed = args
	image, err := w.Engine.Image(ctx, "web:1")
	w.addContainer(image.ID)
	return err
}

type imageHandler struct {
	skeinv1connect.UnimplementedImageServiceHandler
	world *world
}

func (h imageHandler) InspectImage(context.Context, *skeinv1.InspectImageRequest) (*skeinv1.InspectImageResponse, error) {
	return &skeinv1.InspectImageResponse{Digest: "sha256:d2", Config: &skeinv1.ImageConfig{Volumes: h.world.imageVolumes}}, nil
}

// An exportHandler has images whose configuration is their digest.
type exportHandler struct {
	skeinv1connect.UnimplementedClusterBackupServiceHandler
}

func idOf(digest string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(digest))) }

func (exportHandler) ExportImage(_ context.Context, req *skeinv1.ExportImageRequest, stream skeinv1connect.ClusterBackupServiceExportImageServerStream) error {
	if err := stream.Send(&skeinv1.ExportImageResponse{Image: &skeinv1.ExportedImage{Id: idOf(req.GetDigest())}}); err != nil || req.GetTag() == "" {
		return err
	}

	var archive bytes.Buffer
	files := tar.NewWriter(&archive)
	for name, text := range map[string]string{"config": req.GetDigest(), "manifest.json": `[{"Config": "config", "RepoTags": ["` + req.GetTag() + `"]}]`} {
		files.WriteHeader(&tar.Header{Name: name, Size: int64(len(text))})
		files.Write([]byte(text))
	}
	files.Close()
	return stream.Send(&skeinv1.ExportImageResponse{Chunk: archive.Bytes()})
}
