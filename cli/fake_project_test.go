package cli

import (
	"context"
	"encoding/json"
	"regexp"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

var projectFile = regexp.MustCompile(regexp.QuoteMeta(compose.FileAnnotation) + `: (.*)`)

// recordProject records the path of the last Compose file that was applied.
func (f *fake) recordProject(manifest string) {
	if match := projectFile.FindStringSubmatch(manifest); match != nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.file = match[1]
	}
}

// projectObjects returns the JSON list of a project's objects of a kind, or "" if the current mode
// defines no such list. In "stopped" mode the services are scaled to 0. In "elsewhere" mode the
// Compose file was applied as project "blog". In "former" mode the file has changed since it was
// applied: service "old" was removed, and service "web" no longer mounts anything. In "replaced"
// mode, each list has another Pod of "web". In "shared" mode, "sidecar" runs in the Pod of "vpn".
func (f *fake) projectObjects(kind string) string {
	if kind == "job" && f.currentMode() == "releases-job" {
		return `{"kind":"List","items":[{"kind":"Job","metadata":{"name":"seed-1a2b","labels":{"app":"seed"}}}]}`
	}

	var object map[string]any
	switch mode := f.currentMode(); {
	case mode == "former" && kind == "deployment":
		return `{"kind":"List","items":[
			{"metadata":{"name":"web"},"spec":{"volumes":[{"secret":{"secretName":"web-conf"}},{"secret":{"secretName":"both"}}]}},
			{"metadata":{"name":"old"},"spec":{"volumes":[{"secret":{"secretName":"old-conf"}},{"secret":{"secretName":"both"}}]}}]}`
	case mode == "shared" && kind == "deployment":
		return `{"kind":"List","items":[{"metadata":{"name":"vpn"},"spec":{"template":{"spec":{"containers":[{"name":"vpn"},{"name":"sidecar"}]}}}}]}`
	case mode == "placed" && kind == "projectplacement":
		return fakePlacements
	case mode == "stopped" && kind == "deployment":
		object = map[string]any{"metadata": map[string]any{"name": "web"}, "spec": map[string]any{"replicas": 0}}
	case mode == "replaced" && kind == "pod":
		return `{"kind":"List","items":[{"metadata":{"name":"web-` + strconv.Itoa(f.count("replaced")) + `","labels":{"app":"web"}},
			"status":{"containerStatuses":[{"name":"web","state":{"running":{}}}]}}]}`
	case mode == "elsewhere" && kind == "namespace":
		f.mu.Lock()
		defer f.mu.Unlock()
		object = map[string]any{"metadata": map[string]any{"name": "blog", "annotations": map[string]any{compose.FileAnnotation: f.file}}}
	default:
		return ""
	}
	text, err := json.Marshal(map[string]any{"kind": "List", "items": []any{object}})
	if err != nil {
		panic(err)
	}
	return string(text)
}

// pruned returns the project objects that selector prunes.
func (f *fake) pruned(selector string) []*skeinv1.Applied {
	if f.currentMode() != "former" || !strings.Contains(selector, "!="+compose.Data) {
		return nil
	}
	var all []*skeinv1.Applied
	for _, object := range []string{"service/web-published", "service/front", "secret/web-conf", "secret/both", "secret/mine"} {
		kind, name, _ := strings.Cut(object, "/")
		all = append(all, &skeinv1.Applied{Object: &skeinv1.ObjectRef{Kind: kind, Namespace: "ports", Name: name}, Action: "pruned"})
	}
	return all
}

// fakeDockerProjects has no project from Docker.
type fakeDockerProjects struct {
	skeinv1connect.UnimplementedDockerProjectServiceHandler
}

func (fakeDockerProjects) ListDockerProjects(context.Context, *skeinv1.ListDockerProjectsRequest) (*skeinv1.ListDockerProjectsResponse, error) {
	return &skeinv1.ListDockerProjectsResponse{}, nil
}

func (fakeDockerProjects) DeleteDockerProject(context.Context, *skeinv1.DeleteDockerProjectRequest) (*skeinv1.DeleteDockerProjectResponse, error) {
	return &skeinv1.DeleteDockerProjectResponse{}, nil
}
