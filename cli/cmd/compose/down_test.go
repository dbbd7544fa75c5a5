package compose

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/discovery"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A shop is a cluster with the project shop, whose workloads are already deleted.
type shop struct {
	skeinv1connect.ClusterServiceClient
	skeinv1connect.DockerProjectServiceClient
	skeinv1connect.RolloutServiceClient
	skeinv1connect.StorageServiceClient

	namespace   string              // if not shop
	phase       dockerproject.Phase // empty without a record
	inPlace     bool
	isProxy     bool
	hasClaim    bool // of an anonymous volume
	nodeRemoved bool

	deleted []string
}

func (s *shop) Version(context.Context, *skeinv1.VersionRequest) (*skeinv1.VersionResponse, error) {
	return &skeinv1.VersionResponse{PlacesProjects: true}, nil
}

func (s *shop) Get(_ context.Context, req *skeinv1.GetRequest) (*skeinv1.GetResponse, error) {
	resp := &skeinv1.GetResponse{Table: &skeinv1.Table{}}
	items := []any{}
	switch kind := req.GetKind(); {
	case kind == "node" && s.nodeRemoved:
		return nil, connect.NewError(connect.CodeNotFound, "no such node")
	case kind == "namespaces":
		annotations := map[string]string{compose.FileAnnotation: "/srv/shop/compose.yaml"}
		if s.isProxy {
			annotations[discovery.AnnotationGrant] = discovery.Allow
		}
		document, err := json.Marshal(withMetadata("shop", annotations))
		return &skeinv1.GetResponse{Document: document}, err
	case kind == "projectplacements" && s.inPlace:
		items = append(items, withMetadata("project", nil))
	case kind == "persistentvolumeclaims" && s.hasClaim:
		items = append(items, withMetadata("spool", map[string]string{compose.SourceAnnotation: compose.AnonymousSource("web", "/spool")}))
		resp.Table.Rows = []*skeinv1.TableRow{{Key: "shop/spool"}}
	}

	var err error
	resp.Document, err = json.Marshal(map[string]any{"kind": "List", "items": items})
	return resp, err
}

func withMetadata(name string, annotations map[string]string) map[string]any {
	return map[string]any{"metadata": map[string]any{"name": name, "annotations": annotations}}
}

func (s *shop) Delete(_ context.Context, req *skeinv1.DeleteRequest) (*skeinv1.DeleteResponse, error) {
	s.deleted = append(s.deleted, req.GetObjects()[0].GetKind())
	return &skeinv1.DeleteResponse{}, nil
}

func (s *shop) ListDockerProjects(context.Context, *skeinv1.ListDockerProjectsRequest) (*skeinv1.ListDockerProjectsResponse, error) {
	if s.phase == "" {
		return &skeinv1.ListDockerProjectsResponse{}, nil
	}
	record, err := json.Marshal(dockerproject.Project{Namespace: "shop", Spec: dockerproject.Spec{Phase: s.phase, Node: "n1"}})
	return &skeinv1.ListDockerProjectsResponse{Projects: [][]byte{record}}, err
}

func (s *shop) DeleteDockerProject(context.Context, *skeinv1.DeleteDockerProjectRequest) (*skeinv1.DeleteDockerProjectResponse, error) {
	s.deleted = append(s.deleted, "record")
	return &skeinv1.DeleteDockerProjectResponse{}, nil
}

func (s *shop) CancelRelease(context.Context, *skeinv1.CancelReleaseRequest) (*skeinv1.CancelReleaseResponse, error) {
	return &skeinv1.CancelReleaseResponse{}, nil
}

func (s *shop) ListVolumes(context.Context, *skeinv1.ListVolumesRequest) (*skeinv1.ListVolumesResponse, error) {
	return &skeinv1.ListVolumesResponse{}, nil
}

func (s *shop) RemoveVolumes(context.Context, *skeinv1.RemoveVolumesRequest) (*skeinv1.RemoveVolumesResponse, error) {
	s.hasClaim = false
	s.deleted = append(s.deleted, "volumes")
	return &skeinv1.RemoveVolumesResponse{}, nil
}

func (s *shop) cluster() *client.Cluster {
	return &client.Cluster{Namespace: cmp.Or(s.namespace, "shop"), ClusterServiceClient: s, DockerProjectServiceClient: s, RolloutServiceClient: s, StorageServiceClient: s}
}

func TestDownKeepsWhatAMovedProjectNeeds(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		shop    shop
		volumes bool
		deleted []string
		err     string
	}{
		"ordinary project":       {shop: shop{hasClaim: true}, deleted: []string{"volumes", "namespaces"}},
		"named default":          {shop: shop{namespace: "default"}, volumes: true},
		"in place":               {shop: shop{inPlace: true}},
		"proxy":                  {shop: shop{isProxy: true}},
		"moved":                  {shop: shop{phase: dockerproject.Moved}},
		"moved, with -v":         {shop: shop{phase: dockerproject.Moved}, volumes: true, deleted: []string{"namespaces", "record"}},
		"moved in place with -v": {shop: shop{phase: dockerproject.Moved, inPlace: true, hasClaim: true}, volumes: true, deleted: []string{"volumes"}},
		"returned":               {shop: shop{phase: dockerproject.Returned, hasClaim: true}},
		"returned, with -v": {
			shop: shop{phase: dockerproject.Returned, hasClaim: true, isProxy: true}, volumes: true, deleted: []string{"volumes", "namespaces", "record"},
		},
		"during a move out":       {shop: shop{phase: dockerproject.OutWriting, hasClaim: true}, err: "to Docker has not finished"},
		"during a fallback":       {shop: shop{phase: dockerproject.FallbackStopping, hasClaim: true}, volumes: true, err: "from Docker has not finished"},
		"the move's node is gone": {shop: shop{phase: dockerproject.OutWriting, hasClaim: true, nodeRemoved: true}, deleted: []string{"record"}},
	} {
		t.Run(name, func(t *testing.T) {
			session := &cmdutil.Session{Stdout: t.Output(), Stderr: t.Output(), Now: time.Now}
			flags := flag.NewFlagSet("down", flag.ContinueOnError)
			command := NewDownCommand(session)
			for _, f := range command.Flags {
				if err := f.Apply(flags); err != nil {
					t.Fatal(err)
				}
			}
			if err := flags.Set("volumes", strconv.FormatBool(tt.volumes)); err != nil {
				t.Fatal(err)
			}
			c := cli.NewContext(cli.NewApp(), flags, nil)
			c.Context = t.Context()

			err := downProject(session, c, tt.shop.cluster())

			if (err == nil) != (tt.err == "") || !strings.Contains(fmt.Sprint(err), tt.err) {
				t.Errorf("the error is %v, want %q", err, tt.err)
			}
			if !slices.Equal(tt.deleted, tt.shop.deleted) {
				t.Errorf("deleted %q, want %q", tt.shop.deleted, tt.deleted)
			}
		})
	}
}
