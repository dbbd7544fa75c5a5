package cli

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/internal/protocol/compat"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fake is a scripted API server. Its responses depend on its mode and on object names (an object
// named "stuck" never converges). It records every request so that scripts can check what was sent.
type fake struct {
	skeinv1connect.UnimplementedClusterServiceHandler
	skeinv1connect.UnimplementedInsideServiceHandler
	skeinv1connect.UnimplementedImageServiceHandler
	skeinv1connect.UnimplementedRolloutServiceHandler
	skeinv1connect.UnimplementedExplainServiceHandler
	skeinv1connect.UnimplementedStorageServiceHandler
	skeinv1connect.UnimplementedVolumeServiceHandler
	skeinv1connect.UnimplementedVolumeBackupServiceHandler

	mu       sync.Mutex
	mode     string
	requests []string
	restored string // volume of heldClaim after a restore
	counts   map[string]int
	calls    chan string // receives the name of each procedure called
	token    string
	image    []byte // last imported image
	file     string // last applied Compose file
}

func newFake() *fake {
	return &fake{counts: map[string]int{}, calls: make(chan string, 2000)}
}

func apiError(code connect.Code, exit int32, hint, format string, args ...any) error {
	detail, err := connectproto.NewErrorDetail(&skeinv1.ErrorInfo{Hint: hint, ExitCode: exit})
	if err != nil {
		return err
	}
	return connect.Errorf(code, format, args...).WithDetail(detail)
}

// recordingStream is a stream that records its requests.
type recordingStream struct {
	connect.ServerStream
	fake *fake
	name string
}

func (n recordingStream) Receive(msg any) error {
	if err := n.ServerStream.Receive(msg); err != nil {
		return err
	}
	n.fake.record(n.name, msg.(proto.Message))
	return nil
}

// intercept records requests, and rejects them if the mode requires it.
func (f *fake) intercept(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		name := spec.Procedure[strings.LastIndex(spec.Procedure, "/")+1:]
		f.calls <- name
		if info, ok := connect.CallInfoForServerContext(ctx); ok && f.isCurrent() {
			info.ResponseHeader().Set(compat.Header, strconv.Itoa(compat.Format))
		}
		if name == "Version" && slices.Contains([]string{"denied", "commands"}, f.currentMode()) { // it needs no permission
			return next(ctx, spec, recordingStream{stream, f, name})
		}
		switch f.currentMode() {
		case "denied":
			return apiError(connect.CodePermissionDenied, 0, "", "permission denied for anna: the edit role is required")
		case "noleader":
			if !slices.Contains([]string{"Get", "Status", "Describe", "Watch", "Version"}, name) {
				return apiError(connect.CodeUnavailable, clierr.ExitNoLeader, `run "skein status" to see which nodes are down`, "no leader: a majority of the voters is unreachable; nothing was changed")
			}
		case "commands":
			info, _ := connect.CallInfoForServerContext(ctx)
			return apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "", "requested by %q", info.RequestHeader().Get("Skein-Verb"))
		case "hangs":
			<-ctx.Done()
			return ctx.Err()
		case "broken":
			return errors.New("internal server detail")
		}
		if info, ok := connect.CallInfoForServerContext(ctx); ok && f.currentMode() == "token" && info.RequestHeader().Get("Authorization") != "Bearer "+f.secret() {
			return apiError(connect.CodeUnauthenticated, clierr.ExitForbidden, "", "unknown, expired or revoked token")
		}
		return next(ctx, spec, recordingStream{stream, f, name})
	}
}

// isCurrent reports whether the server is of this release. In mode "old", it is of 0.6.0, and in the modes
// that start with "previous", of 0.7.0.
func (f *fake) isCurrent() bool {
	return f.currentMode() != "old" && !strings.HasPrefix(f.currentMode(), "previous")
}

func (f *fake) currentMode() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mode
}

// secret returns the user token.
func (f *fake) secret() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.token
}

// count returns the number of earlier calls with key.
func (f *fake) count(key string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.counts[key]++
	return f.counts[key] - 1
}

var encodedBytes = regexp.MustCompile(`"(manifest|mergePatch|strategicPatch|jsonPatch|before|after|chunk|stdin)":"([^"]*)"`)

// record logs a request as JSON, with bytes fields decoded to text.
func (f *fake) record(name string, msg proto.Message) {
	raw, err := protojson.Marshal(msg)
	var compact bytes.Buffer
	if err == nil {
		err = json.Compact(&compact, raw)
	}
	if err != nil {
		panic(err)
	}
	line := encodedBytes.ReplaceAllStringFunc(compact.String(), func(found string) string {
		parts := encodedBytes.FindStringSubmatch(found)
		text, err := base64.StdEncoding.DecodeString(parts[2])
		if err != nil || len(text) > 4000 {
			return found
		}
		return fmt.Sprintf("%q:<<%s>>", parts[1], text)
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	f.requests = append(f.requests, name+" "+line)
}

func (f *fake) takeRequests() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	requests := f.requests
	f.requests = nil
	return requests
}

var (
	manifestName = regexp.MustCompile(`"?name"?: ?"?([a-z0-9-]+)`)
	badField     = "replicsa"
	plainKind    = regexp.MustCompile(`"kind":"(ConfigMap|Ingress|HorizontalPodAutoscaler|Secret|Namespace|ProjectNetwork)"`) // kinds that are not awaitable
)

func (f *fake) Apply(_ context.Context, req *skeinv1.ApplyRequest) (*skeinv1.ApplyResponse, error) {
	text := string(req.GetManifest())
	f.recordProject(text)
	response := &skeinv1.ApplyResponse{}
	for i, line := range strings.Split(text, "\n") {
		if strings.Contains(line, "“") {
			response.Warnings = append(response.Warnings, fmt.Sprintf("%s:%d: contains curly quotes", req.GetFilename(), i+1))
		}
		if strings.Contains(line, badField) {
			return nil, apiError(connect.CodeInvalidArgument, clierr.ExitUsage, `did you mean "replicas"?`, "%s:%d: spec.%s: unknown field; nothing was changed", req.GetFilename(), i+1, badField)
		}
	}
	if req.GetDryRun() && strings.Contains(text, `"kind":"CronJob"`) {
		response.Notes = []string{"cronjob/backup would run next at 12:00 UTC"}
	}
	if strings.Contains(text, "kind: Revision") {
		response.Warnings = []string{"skipped objects that Deployments manage (1)"}
	}
	if strings.HasPrefix(text, "kind: ServiceMonitor") {
		response.Warnings = []string{"ServiceMonitor a was skipped"}
		return response, nil
	}
	for _, document := range strings.Split(strings.TrimPrefix(text, "---\n"), "---\n") {
		name := manifestName.FindStringSubmatch(document)[1]
		if name == "taken" && req.GetCreateOnly() {
			return nil, apiError(connect.CodeAlreadyExists, clierr.ExitFailed, "generic server hint", "deployment %q already exists; nothing was changed", name)
		}
		ref := deploy(name)
		if strings.Contains(document, `"kind":"Service"`) {
			ref.Kind = "service"
		}
		if strings.Contains(document, `"kind":"Job"`) {
			ref.Kind = "job"
		}
		plain := plainKind.FindStringSubmatch(document)
		if plain != nil {
			ref.Kind = strings.ToLower(plain[1])
		}
		applied := &skeinv1.Applied{Object: ref, Action: "created", Generation: 1, Awaitable: plain == nil}
		if req.GetDiff() && name != "same" {
			applied.Diff = "--- deployment/" + name + "\n+++ deployment/" + name + "\n@@ -1 +1 @@\n-replicas: 5\n+replicas: 3\n"
			applied.Conflicts = []string{req.GetFilename() + ":3: spec.replicas: is 5 (set by anna (skein scale), 3m ago), but the manifest specifies 3"}
		}
		response.Applied = append(response.Applied, applied)
	}
	for _, applied := range f.pruned(req.GetPruneSelector()) {
		if req.GetDiff() {
			applied.Diff = "--- " + resource.FormatRef(applied.GetObject()) + "\n+++ /dev/null\n"
		}
		response.Applied = append(response.Applied, applied)
	}
	if req.GetPruneSelector() != "" {
		response.Applied = append(response.Applied, &skeinv1.Applied{Object: deploy("old"), Action: "pruned", Awaitable: true})
	}
	if req.GetFormat() == skeinv1.Format_FORMAT_YAML {
		response.Document = []byte("kind: Deployment\nspec: {replicas: 1}\n")
	}
	return response, nil
}

func deploy(name string) *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: "deployment", Namespace: "default", Name: name}
}

func ago(d time.Duration) string { return time.Now().Add(-d).UTC().Format(time.RFC3339) }

var documents = map[string]string{
	"pod":            `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"web-1","namespace":"default","resourceVersion":"7","labels":{"app":"web"}},"spec":{"containers":[{"name":"web","image":"skein/demo:v1"}]},"status":{"phase":"Running"}}`,
	"pulling":        `{"kind":"Pod","metadata":{"name":"pulling"},"status":{"phase":"Pending","containerStatuses":[{"name":"a","state":{"waiting":{"reason":"ImagePullBackOff"}}}]}}`,
	"unschedulable":  `{"kind":"Pod","metadata":{"name":"unschedulable"},"spec":{"containers":[{"name":"a"}]},"status":{"phase":"Pending","conditions":[{"type":"PodScheduled","status":"False","reason":"Unschedulable","message":"no node has 64 CPUs"}]}}`,
	"failed":         `{"kind":"Pod","metadata":{"name":"failed"},"spec":{"containers":[{"name":"a"}]},"status":{"phase":"Failed"}}`,
	"starting":       `{"kind":"Pod","metadata":{"name":"starting"},"status":{"phase":"Pending","containerStatuses":[{"name":"a","state":{"waiting":{"reason":"ContainerCreating"}}}]}}`,
	"completed":      `{"kind":"Pod","metadata":{"name":"completed"},"status":{"phase":"Succeeded","containerStatuses":[{"name":"a","state":{"terminated":{"reason":"Completed"}}}]}}`,
	"bad":            `{"kind":"Deployment","metadata":{"name":"bad","annotations":{"skein.dev/runs-instead":"{}"}},"spec":{"paused":true}}`,
	"keys":           `{"kind":"Secret","metadata":{"name":"keys"},"data":{"user":"eA==","pass-word":"eA=="}}`,
	"set":            `{"kind":"Deployment","metadata":{"name":"set"},"spec":{"template":{"spec":{"containers":[{"name":"a","env":[{"name":"MODE","value":"fast"}],"resources":{"limits":{"cpu":"2"},"requests":{"cpu":"1"}}}]}}}}`,
	"single":         `{"kind":"Deployment","metadata":{"name":"single"},"spec":{"replicas":1,"selector":{"matchLabels":{"app":"single"}}}}`,
	"two":            `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"two"},"spec":{"initContainers":[{"name":"prepare"}],"containers":[{"name":"app"},{"name":"sidecar"}]},"status":{"containerStatuses":[{"name":"app","state":{"running":{}}}]}}`,
	"initializing":   `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"initializing"},"spec":{"initContainers":[{"name":"prepare"}],"containers":[{"name":"app"}]},"status":{"containerStatuses":[{"name":"app","state":{"waiting":{"reason":"PodInitializing"}}}]}}`,
	"daemonset":      `{"kind":"List","items":[]}`,
	"exclusive":      `{"kind":"PersistentVolumeClaim","metadata":{"name":"exclusive"},"spec":{"accessModes":["ReadWriteOncePod"]}}`,
	"copied":         `{"kind":"Namespace","metadata":{"name":"copied","annotations":{"com.docker.compose.project.config_files":""}}}`,
	"outdated":       `{"kind":"PersistentVolumeClaim","metadata":{"name":"outdated","annotations":{"compose.skein.dev/folder":"another"}}}`,
	"vpn":            `{"kind":"Deployment","metadata":{"name":"vpn","labels":{"app.kubernetes.io/part-of":"default"}},"spec":{"template":{"spec":{"initContainers":[{"name":"vpn"}],"containers":[{"name":"torrent"}]}}}}`,
	"proxy":          `{"kind":"Namespace","metadata":{"name":"proxy","annotations":{"com.docker.compose.project.config_files":""}}}`,
	"queue":          `{"kind":"Deployment","metadata":{"name":"queue"},"spec":{"template":{"spec":{"hostname":"queue","containers":[{"name":"queue","image":"mq"}]}}}}`,
	"deployment":     `{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"web","resourceVersion":"42"},"spec":{"replicas":3,"selector":{"matchLabels":{"app":"web"}},"template":{"spec":{"containers":[{"name":"web","image":"skein/demo:v1","ports":[{"containerPort":8080}]},{"name":"log","image":"x"}]}}}}`,
	"cronjob":        `{"apiVersion":"batch/v1","kind":"CronJob","metadata":{"name":"backup"},"spec":{"schedule":"@daily","jobTemplate":{"spec":{"backoffLimit":0,"template":{"metadata":{"labels":{"app":"backup"}},"spec":{"restartPolicy":"Never","containers":[{"name":"backup","image":"app:v2"}]}}}}}}`,
	"nightly":        `{"kind":"CronJob","metadata":{"name":"nightly","annotations":{"skein.dev/cronjob-record":"{\"runs\":[{\"job\":\"old\",\"state\":\"Failed\"},{\"job\":\"first\"}]}"}},"spec":{"concurrencyPolicy":"Forbid"}}`,
	"paused":         `{"kind":"Deployment","metadata":{"name":"paused"},"spec":{"replicas":3,"paused":true},"status":{"updatedReplicas":1,"conditions":[{"type":"Progressing","reason":"DeploymentPaused"}]}}`,
	"rolledback":     `{"kind":"Deployment","metadata":{"name":"rolledback","generation":4,"annotations":{"skein.dev/runs-instead":"{}"}},"spec":{"replicas":3},"status":{"observedGeneration":4,"conditions":[{"type":"Progressing","reason":"RolledBack"}]}}`,
	"missingconfig":  `{"kind":"Deployment","metadata":{"name":"missingconfig"},"spec":{"replicas":3},"status":{"conditions":[{"type":"Progressing","reason":"RevisionUpdated"},{"type":"ConfigMissing","status":"True"}]}}`,
	"reverted":       `{"kind":"Deployment","metadata":{"name":"reverted","annotations":{"skein.dev/runs-instead":"{}"}},"status":{"updatedReplicas":1,"availableReplicas":1,"conditions":[{"type":"Progressing","reason":"NewRevisionAvailable"}]}}`,
	"canary":         `{"kind":"Deployment","metadata":{"name":"canary"},"spec":{"replicas":3},"status":{"updatedReplicas":1,"conditions":[{"type":"Available","reason":"x"},{"type":"Progressing","reason":"CanaryReady"}]}}`,
	"pausedcomplete": `{"kind":"Deployment","metadata":{"name":"pausedcomplete"},"spec":{"replicas":3,"paused":true},"status":{"updatedReplicas":3,"conditions":[{"type":"Progressing","reason":"DeploymentPaused"}]}}`,
	"done":           `{"kind":"Deployment","metadata":{"name":"done","generation":2},"spec":{"replicas":3},"status":{"observedGeneration":2,"updatedReplicas":3,"availableReplicas":3}}`,
	"service":        `{"kind":"Service","metadata":{"name":"web","annotations":{"skein.dev/publish":"8080:http, 8443"}},"spec":{"selector":{"app":"web"},"ports":[{"name":"http","port":80,"protocol":"TCP","nodePort":30080},{"name":"dns","port":53,"protocol":"UDP"}]}}`,
	"bare":           `{"kind":"Service","metadata":{"name":"bare"},"spec":{"ports":[{"port":80}]}}`,
	"many":           `{"kind":"Deployment","metadata":{"name":"many"},"spec":{"selector":{"matchLabels":{"app":"many"}},"template":{"spec":{"containers":[{"name":"a","ports":[{"containerPort":8080,"name":"http"},{"containerPort":53,"protocol":"UDP"},{"containerPort":9,"protocol":"SCTP"}]},{"name":"b","ports":[{"containerPort":9090}]}]}}}}`,
	"portless":       `{"kind":"Deployment","metadata":{"name":"portless"},"spec":{"selector":{"matchLabels":{"app":"portless"}},"template":{"spec":{"containers":[{"name":"a"}]}}}}`,
	"expressions":    `{"kind":"Deployment","metadata":{"name":"expressions"},"spec":{"selector":{"matchExpressions":[{"key":"app","operator":"Exists"}]},"template":{"spec":{"containers":[{"name":"a"}]}}}}`,
	"idle":           `{"kind":"Service","metadata":{"name":"idle"},"spec":{"selector":{"app":"idle"},"ports":[{"port":80}]}}`,
	"pods":           `{"apiVersion":"v1","kind":"List","items":[{"kind":"Pod","metadata":{"name":"web-1","namespace":"default"},"spec":{"nodeName":"n2"},"status":{"restarts":12000000}},{"kind":"Pod","metadata":{"name":"web-22","namespace":"default"},"status":{"restarts":3}}]}`,
	"persistentvolumeclaim": `{"kind":"List","items":[
		{"metadata":{"name":"stale","namespace":"default","deletionTimestamp":"2026-05-01T12:00:00Z","labels":{"app":"db","source":"manual"},"annotations":{"owner":"anna","skein.dev/applied":"{\"labels\":[\"app\"]}"}},"spec":{"volumeName":"pvc-9"}},
		{"metadata":{"name":"data","namespace":"default"},"spec":{"volumeName":"pvc-3"}}]}`,
	"persistentvolume": `{"kind":"List","items":[
		{"metadata":{"name":"pvc-1","annotations":{"skein.dev/kept-until":"2026-05-08T12:00:00Z"}},"spec":{"claimRef":{"namespace":"default","name":"data"}}},
		{"metadata":{"name":"pvc-2","annotations":{"skein.dev/kept-until":"2026-05-09T12:00:00Z"}},"spec":{"claimRef":{"namespace":"default","name":"data"}}},
		{"metadata":{"name":"pvc-3"},"spec":{"claimRef":{"namespace":"default","name":"data"}}},
		{"metadata":{"name":"pvc-4","annotations":{"skein.dev/kept-until":"2026-05-08T12:00:00Z"}},"spec":{"claimRef":{"namespace":"default","name":"old"}}},
		{"metadata":{"name":"pvc-5","annotations":{"skein.dev/kept-until":"2026-05-09T12:00:00Z"}},"spec":{"claimRef":{"namespace":"default","name":"old"}}},
		{"metadata":{"name":"pvc-6","annotations":{"volume.skein.dev/namespace":"{\"annotations\":{\"skein.dev/backup-to\":\"s3://b\"},\"policies\":{\"skein.dev/nfs\":\"allow\"}}","skein.dev/kept-until":"2026-05-09T12:00:00Z"}},"spec":{"claimRef":{"namespace":"ghost","name":"gone"}}}]}`,
	"node": `{"apiVersion":"v1","kind":"List","items":[{"metadata":{"name":"n1","annotations":{"skein.dev/advertise":"192.0.2.1:7373"}}},{"metadata":{"name":"n2","labels":{"skein.dev/leader":"true"},"annotations":{"skein.dev/advertise":"192.0.2.2:7373"}}}]}`,
}

var names = map[string]string{
	"pod": "pod/web-1\npod/web-2\n", "service": "service/web\n", "deployment": "deployment/web\ndeployment/worker\n",
	"node": "node/n1\nnode/n2\n", "namespace": "namespace/default\nnamespace/team-a\n", "image": "image/skein/demo:v1\n",
}

func (f *fake) Get(_ context.Context, req *skeinv1.GetRequest) (*skeinv1.GetResponse, error) {
	kind := resource.LookupKind(req.GetKind()).Names[0]
	if resp, ok, err := f.getSiteObject(kind, req); ok {
		return resp, err
	}
	resp := &skeinv1.GetResponse{}
	if req.GetWithoutCopies() && kind == "configmap" {
		resp.Copies = 6
	}
	if f.currentMode() == "noleader" {
		resp.AgeMs = 3200
	}
	switch {
	case strings.HasPrefix(req.GetKind(), "podz"):
		return nil, apiError(connect.CodeInvalidArgument, clierr.ExitUsage, "did you mean pods?", "unknown kind %q", req.GetKind())
	case req.GetName() == "checkout" && (req.GetNamespace() != "shop" || kind != "deployment" && kind != "persistentvolumeclaim"):
		return nil, apiError(connect.CodeNotFound, clierr.ExitFailed, "add -n shop to use the one in that namespace", "%s %q not found in namespace %s", kind, req.GetName(), req.GetNamespace())
	case f.currentMode() == "isolating-new" && req.GetFormat() == skeinv1.Format_FORMAT_UNSPECIFIED && req.GetLabelSelector() != "":
		return resp, nil
	case kind == "job" && strings.HasSuffix(req.GetLabelSelector(), ",app=reindex"): // a service that runs to completion
		return &skeinv1.GetResponse{Table: &skeinv1.Table{Rows: []*skeinv1.TableRow{{Key: "default/reindex-1a2b"}}}}, nil
	case req.GetName() == "ghost", req.GetName() == "reindex", req.GetName() == "ledger" && kind != "statefulset", kind == "namespace" && req.GetName() == "shpo", req.GetName() == "sidecar", f.currentMode() == "elsewhere" && kind == "namespace" && req.GetName() != "", req.GetName() == "exclusive" && req.GetNamespace() != "default", req.GetName() == "stopped" && req.GetNamespace() != "default", strings.HasPrefix(req.GetName(), "wbe"), req.GetName() == "shop" && kind == "pod", req.GetName() == "vpn" && kind == "pod":
		return nil, apiError(connect.CodeNotFound, clierr.ExitFailed, `list them with "skein get `+kind+`"`, "%s %q not found in namespace %s", kind, req.GetName(), req.GetNamespace())
	}
	if document := f.projectObjects(kind); document != "" && req.GetFormat() == skeinv1.Format_FORMAT_JSON {
		return &skeinv1.GetResponse{Document: []byte(document)}, nil
	}
	switch req.GetFormat() {
	case skeinv1.Format_FORMAT_JSON:
		if req.GetNamespace() == "empty" || kind == "job" && strings.Contains(req.GetLabelSelector(), "/part-of=") {
			resp.Document = []byte(`{"kind":"List","items":[]}`)
			break
		}
		resp.Document = []byte(documents[kind] + "\n")
		if documents[kind] == "" && req.GetName() == "" {
			resp.Document = []byte(`{"kind":"List","items":[]}`)
		}
		if kind == "namespace" && req.GetName() != "" {
			resp.Document = []byte(`{"kind":"Namespace","metadata":{"name":"` + req.GetName() + `"}}`)
		}
		if kind == "persistentvolumeclaim" && req.GetNamespace() == "copied" {
			resp.Document = []byte(documents["outdated"])
		}
		if kind == "pod" && req.GetName() == "" {
			resp.Document = []byte(documents["pods"])
		}
		if kind == "pod" && req.GetLabelSelector() == "app=single" {
			resp.Document = []byte(`{"kind":"List","items":[{"kind":"Pod","metadata":{"name":"single-1"},"spec":{"containers":[{"name":"web"}]}}]}`)
		}
		if text := jobPods(req.GetLabelSelector()); text != "" {
			resp.Document = []byte(text)
		}
		if text, ok := documents[req.GetName()]; ok {
			resp.Document = []byte(text)
		}
		if req.GetName() == heldClaim {
			resp.Document = []byte(`{"spec":{"volumeName":"` + f.heldClaimVolume() + `"}}`)
		}
	case skeinv1.Format_FORMAT_YAML:
		resp.Document = []byte("apiVersion: v1\nkind: Pod\nmetadata:\n  name: " + req.GetName() + "\n")
	case skeinv1.Format_FORMAT_NAME:
		resp.Document = []byte(names[kind])
		if req.GetLabelSelector() == "app=single" {
			resp.Document = []byte("pod/single-1\n")
		}
		if req.GetLabelSelector() == "app=idle" {
			resp.Document = nil
		}
	default:
		resp.Table = f.table(kind, req)
	}
	return resp, nil
}

func (f *fake) table(kind string, req *skeinv1.GetRequest) *skeinv1.Table {
	table := f.plainTable(kind, req)
	for _, key := range req.GetLabelColumns() {
		table.Columns = append(table.Columns, strings.ToUpper(key))
		for _, row := range table.GetRows() {
			row.Cells = append(row.Cells, "x")
		}
	}
	if req.GetShowLabels() {
		table.Columns = append(table.Columns, "LABELS")
		for _, row := range table.GetRows() {
			row.Cells = append(row.Cells, "app=web")
		}
	}
	return table
}

func (f *fake) plainTable(kind string, req *skeinv1.GetRequest) *skeinv1.Table {
	if req.GetNamespace() == "empty" || f.currentMode() == "elsewhere" || f.currentMode() == "volumes" && kind != "persistentvolumeclaim" || kind == "job" && strings.HasPrefix(req.GetLabelSelector(), "app.kubernetes.io/component=once,") && !strings.HasSuffix(req.GetLabelSelector(), "=wbe-once") {
		return &skeinv1.Table{Columns: []string{"NAME"}}
	}
	row := func(key string, cells ...string) *skeinv1.TableRow { return &skeinv1.TableRow{Key: key, Cells: cells} }
	switch kind {
	case "pod":
		table := &skeinv1.Table{Columns: []string{"NAME", "READY", "STATUS", "RESTARTS", "AGE"}, Rows: []*skeinv1.TableRow{
			row("default/web-1", "web-1", "1/1", "Running", "0", ago(49*time.Hour)),
			row("default/web-22", "web-22", "0/1", "ImagePullBackOff", "12", ago(30*time.Minute)),
		}}
		if req.GetName() != "" {
			table.Rows = table.GetRows()[:1]
		}
		return table
	case "node":
		if f.currentMode() == "nodes" {
			return &skeinv1.Table{Columns: []string{"NAME"}, Rows: []*skeinv1.TableRow{row("/n1", "n1"), row("/nas", "nas")}}
		}
		return &skeinv1.Table{Columns: []string{"NAME", "STATUS", "AGE"}, Rows: []*skeinv1.TableRow{row("/n1", "n1", "Ready", ago(400*24*time.Hour))}}
	case "event":
		return &skeinv1.Table{Columns: []string{"LAST SEEN", "TYPE", "REASON", "OBJECT", "MESSAGE"}, Rows: []*skeinv1.TableRow{
			row("default/e1", ago(10*time.Minute), "Warning", "BackOff", "pod/web-22", "evil \x1b[31mred\x07"),
		}}
	default:
		return &skeinv1.Table{Columns: []string{"NAME", "READY", "AGE"}, Rows: []*skeinv1.TableRow{row("default/web", "web", "1/2", ago(9*24*time.Hour))}}
	}
}

func (f *fake) Patch(ctx context.Context, req *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error) {
	if req.GetDryRun() != nil {
		return f.dryRunPatch(ctx, req.GetDryRun())
	}
	if f.currentMode() == "conflict" && f.count("conflict") == 0 {
		return nil, apiError(connect.CodeAborted, clierr.ExitFailed, "try again", "the object was modified after it was read; nothing was changed")
	}
	if strings.Contains(string(req.GetEdit().GetAfter()), badField) {
		return nil, apiError(connect.CodeInvalidArgument, clierr.ExitUsage, "", "%s:3: pod \"web-1\": %s: unknown field", req.GetEdit().GetFilename(), badField)
	}
	if req.GetObject().GetName() == "ghost" {
		return nil, apiError(connect.CodeNotFound, clierr.ExitFailed, "", "%s %q not found", req.GetObject().GetKind(), "ghost")
	}
	action := "configured"
	if f.currentMode() == "same" {
		action = "unchanged"
	}
	var followers []*skeinv1.Applied
	if resource.LookupKind(req.GetObject().GetKind()).Name == "ConfigMap" {
		followers = []*skeinv1.Applied{{Object: &skeinv1.ObjectRef{Kind: "deployment", Namespace: req.GetObject().GetNamespace(), Name: "reader"}, Action: "follows", Awaitable: true}}
	}
	return &skeinv1.PatchResponse{Followers: followers, Applied: &skeinv1.Applied{
		Object: &skeinv1.ObjectRef{Kind: resource.LookupKind(req.GetObject().GetKind()).Names[0], Namespace: req.GetObject().GetNamespace(), Name: req.GetObject().GetName()},
		Action: action, Generation: 2, Awaitable: resource.LookupKind(req.GetObject().GetKind()).Name == "Deployment",
	}}, nil
}

// dryRunPatch returns the response of Patch plus the resulting document.
func (f *fake) dryRunPatch(ctx context.Context, req *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error) {
	out, err := f.Patch(ctx, req)
	if err == nil && req.GetFormat() != skeinv1.Format_FORMAT_UNSPECIFIED {
		out.Document = fmt.Appendf(nil, "kind: Deployment\nmetadata:\n  name: %s\nspec: dry-run result\n", req.GetObject().GetName())
	}
	return out, err
}

func (f *fake) Delete(_ context.Context, req *skeinv1.DeleteRequest) (*skeinv1.DeleteResponse, error) {
	response := &skeinv1.DeleteResponse{}
	for _, ref := range req.GetObjects() {
		if ref.GetName() == "ghost" {
			if req.GetIgnoreNotFound() {
				continue
			}
			if req.GetKeepGoing() {
				response.Failures = append(response.Failures, &skeinv1.Failure{
					Object: ref, Message: fmt.Sprintf("pod %q not found in namespace default", ref.GetName()), Info: &skeinv1.ErrorInfo{Hint: `list them with "skein get pod"`, ExitCode: clierr.ExitUsage},
				})
				continue
			}
			return nil, apiError(connect.CodeNotFound, clierr.ExitFailed, "", "pod %q not found in namespace default", ref.GetName())
		}
		name := ref.GetName()
		if name == "" {
			name = "web-1"
		}
		response.Deleted = append(response.Deleted, &skeinv1.Applied{
			Object: &skeinv1.ObjectRef{Kind: resource.LookupKind(ref.GetKind()).Names[0], Namespace: ref.GetNamespace(), Name: name}, Awaitable: true,
		})
	}
	if len(req.GetManifest()) > 0 {
		response.Deleted = append(response.Deleted, &skeinv1.Applied{Object: deploy(manifestName.FindStringSubmatch(string(req.GetManifest()))[1])})
	}
	return response, nil
}

func (f *fake) Describe(_ context.Context, req *skeinv1.DescribeRequest) (*skeinv1.TextResponse, error) {
	if req.GetObject().GetName() == "ghost" {
		return nil, apiError(connect.CodeNotFound, clierr.ExitFailed, "", "pod %q not found in namespace default", "ghost")
	}
	return &skeinv1.TextResponse{Text: "Name:  " + req.GetObject().GetName() + "\nEvents:  none\n"}, nil
}

func (f *fake) Status(_ context.Context, req *skeinv1.StatusRequest) (*skeinv1.TextResponse, error) {
	resp := &skeinv1.TextResponse{Text: "3 nodes, leader n2, tolerates the loss of 1 node\n"}
	if req.GetJson() {
		resp.Json = []byte(`{"leader":"n2"}`)
	}
	if req.GetJson() && f.currentMode() == "problems" {
		resp.Json = []byte(`{"leader":"n2","troubles":["node n3 is not ready"]}`)
	}
	if f.currentMode() == "noleader" {
		resp.AgeMs = 65_000
	}
	return resp, nil
}

func (f *fake) Version(context.Context, *skeinv1.VersionRequest) (*skeinv1.VersionResponse, error) {
	return &skeinv1.VersionResponse{
		Version: "v0.1.0", GoVersion: "go1.26", RuncVersion: "1.5.2", Node: "n1", Leader: "n2",
		PlacesProjects: f.currentMode() != "old", IsolatesProjects: f.isolatesProjects(),
	}, nil
}

func (f *fake) RemoveNode(_ context.Context, req *skeinv1.RemoveNodeRequest) (*skeinv1.RemoveNodeResponse, error) {
	if !req.GetForce() {
		return nil, apiError(connect.CodeFailedPrecondition, 5, `move them first with "skein node drain `+req.GetNode()+`", or use --force`, "node %s still has 4 Pods; nothing was changed", req.GetNode())
	}
	return &skeinv1.RemoveNodeResponse{Message: "its certificate is revoked"}, nil
}

func (f *fake) CreateToken(_ context.Context, req *skeinv1.CreateTokenRequest) (*skeinv1.CreateTokenResponse, error) {
	response := &skeinv1.CreateTokenResponse{Id: "7f3k9q", Token: f.secret(), Namespace: req.GetNamespace()}
	if req.GetRole() == "" {
		response.JoinCommand = "skeind run --join 192.0.2.2:7373 --token skein1-x"
	}
	return response, nil
}

func (f *fake) ListTokens(context.Context, *skeinv1.ListTokensRequest) (*skeinv1.GetResponse, error) {
	return &skeinv1.GetResponse{Table: &skeinv1.Table{Columns: []string{"ID", "FOR", "EXPIRES"}, Rows: []*skeinv1.TableRow{
		{Key: "7f3k9q", Cells: []string{"7f3k9q", "joining", ago(-47*time.Hour - 30*time.Minute)}},
		{Key: "old", Cells: []string{"old", "people (view)", ago(time.Hour)}},
	}}}, nil
}

func (f *fake) RevokeToken(context.Context, *skeinv1.RevokeTokenRequest) (*skeinv1.RevokeTokenResponse, error) {
	return &skeinv1.RevokeTokenResponse{}, nil
}

func (f *fake) ImportImage(_ context.Context, stream skeinv1connect.ClusterServiceImportImageServerStream) (*skeinv1.ImportImageResponse, error) {
	var image bytes.Buffer
	node := "n1"
	for {
		req, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if req.GetNode() != "" {
			node = req.GetNode()
		}
		image.Write(req.GetChunk())
		if bytes.HasPrefix(image.Bytes(), []byte("no image")) {
			return nil, apiError(connect.CodeInvalidArgument, clierr.ExitUsage, "", "not an image archive: it has neither index.json (OCI layout) nor manifest.json (docker save)")
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.image = image.Bytes()
	return &skeinv1.ImportImageResponse{References: []string{"web:v1"}, Node: node, Bytes: int64(image.Len())}, nil
}

// abortCall aborts the HTTP stream, as if the node had lost power.
func abortCall() { panic(http.ErrAbortHandler) }
