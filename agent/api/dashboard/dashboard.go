// Package dashboard serves the web interface of a cluster.
//
// The server renders each page as HTML. An open page then receives its content again, as
// server-sent events, whenever that content changes. Status, usage, explanations, logs and all
// changes go through the RPC handlers that the CLI calls, with the same authorization and audit.
//
// The handler expects an authenticated caller in the request's context (see [backend.WithCaller]).
// All pages are directly below the base path and use relative URLs, so the base path is arbitrary.
package dashboard

import (
	"bytes"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"errors"
	"html/template"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/directories"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/inflight"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

//go:embed templates static
var files embed.FS

// Config holds the dependencies of the dashboard.
type Config struct {
	Backend *backend.Server
	// RPC calls this agent's client API as the caller in the context.
	RPC *connect.Client
	// Risks describes, by namespace, the services that would stay down with their node.
	Risks func(context.Context) (map[string]*skeinv1.CheckSurvivalResponse, error)
	// UndoTarget returns the revision to which an undo would return a workload, or nil.
	UndoTarget  func(object.Object) (*object.Revision, error)
	Backups     BackupLister
	Directories *directories.Server
}

type server struct {
	Config
	cluster   skeinv1connect.ClusterServiceClient
	inside    skeinv1connect.InsideServiceClient
	rollouts  skeinv1connect.RolloutServiceClient
	explain   skeinv1connect.ExplainServiceClient
	storage   skeinv1connect.StorageServiceClient
	placement skeinv1connect.PlacementServiceClient
	snapshots skeinv1connect.VolumeSnapshotReadServiceClient

	templates *template.Template
	// build identifies the agent's version and the embedded files. A page from another build
	// reloads itself, because its script may not match the responses of this one.
	build string
}

// New returns the dashboard's handler. It parses the templates, so call it on first use.
func New(cfg Config) http.Handler {
	s := &server{
		Config:  cfg,
		cluster: skeinv1connect.NewClusterServiceClient(cfg.RPC), inside: skeinv1connect.NewInsideServiceClient(cfg.RPC),
		rollouts: skeinv1connect.NewRolloutServiceClient(cfg.RPC), explain: skeinv1connect.NewExplainServiceClient(cfg.RPC),
		storage: skeinv1connect.NewStorageServiceClient(cfg.RPC), placement: skeinv1connect.NewPlacementServiceClient(cfg.RPC),
		snapshots: skeinv1connect.NewVolumeSnapshotReadServiceClient(cfg.RPC),
		build:     buildID(cfg.Backend.Cfg.Versions.GetVersion()),
	}
	s.templates = template.Must(template.New("").Funcs(templateFuncs(s.now)).ParseFS(files, "templates/*.html"))

	mux := http.NewServeMux()
	mux.Handle("GET /{$}", s.page("overview", s.overviewPage))
	mux.Handle("GET /project", s.page("project", s.projectPage))
	mux.Handle("GET /app", s.page("application", s.applicationPage))
	mux.Handle("GET /snapshot", s.page("snapshot", s.snapshotPage))
	mux.HandleFunc("GET /"+PathDownload, s.serveDownload)
	mux.Handle("GET /node", s.page("node", s.nodePage))
	mux.Handle("GET /failover", s.page("failover", s.failoverPage))
	mux.Handle("GET /resources", s.page("resources", s.resourcesPage))
	mux.Handle("GET /resource", s.page("resource", s.resourcePage))
	mux.Handle("GET /events", s.page("events", s.eventsPage))
	mux.Handle("GET /apply", s.page("apply", applyPage))
	mux.HandleFunc("GET /logs", s.serveLogs)
	mux.Handle("POST /action", s.sameBuild(s.serveAction))
	mux.Handle("POST /apply", s.sameBuild(s.serveApply))
	mux.HandleFunc("GET /static/{file}", s.serveStatic)
	return mux
}

func buildID(version string) string {
	h := sha256.New()
	h.Write([]byte(version))
	names, _ := fs.Glob(files, "*/*") // the pattern is valid
	for _, name := range names {
		content, _ := files.ReadFile(name) // embedded files are always readable
		h.Write(content)
	}
	return hex.EncodeToString(h.Sum(nil)[:8])
}

func (s *server) serveStatic(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("build") == s.build {
		w.Header().Set("Cache-Control", "private, max-age=86400, immutable")
	}
	http.ServeFileFS(w, r, files, "static/"+r.PathValue("file"))
}

// maxForm limits a form in bytes. It leaves room for the URL encoding of a manifest of 4 MiB.
const maxForm = 13 << 20

// parseForm accounts for the memory of a form and parses it.
func parseForm(w http.ResponseWriter, r *http.Request) error {
	const copies = 6 // in ParseForm, and in the RPC
	claim := inflight.From(r.Context())
	body, err := claim.ReadAll(r.Body, r.ContentLength, maxForm)
	if err != nil {
		return err
	}
	if err := claim.Wait(r.Context(), copies*len(body)); err != nil {
		return err
	}
	r.Body = http.MaxBytesReader(w, io.NopCloser(bytes.NewReader(body)), maxForm) // lifts ParseForm's lower limit
	return r.ParseForm()
}

// sameBuild parses a form and rejects it if a page from another build sent it.
func (s *server) sameBuild(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch err := parseForm(w, r); {
		case errors.Is(err, inflight.ErrBusy):
			backend.SetRetryAfter(w.Header())
			http.Error(w, "Too many large requests are in progress. Nothing was changed. Try again.", http.StatusTooManyRequests)
		case err != nil:
			http.Error(w, "Cannot read the request: "+err.Error()+". The dashboard accepts manifests of up to 4 MiB.", http.StatusBadRequest)
		case r.Form.Get("build") != s.build:
			http.Error(w, "skein was upgraded after this page was loaded. Nothing was changed. Reload the page.", http.StatusConflict)
		default:
			next(w, r)
		}
	}
}

// A view is a request for a page, and the data that its template renders.
type view struct {
	Page      string // the name of the template
	Title     string
	Namespace string // the selected namespace; empty means all
	Build     string
	Version   string
	Caller    backend.Caller
	Visible   []string // the namespaces that the caller can see
	MayApply  bool     // the caller may create or change some object
	HasCustom bool     // the caller can see a custom object
	Stale     string   // why the data may be out of date; empty if it is current
	Failure   *failure // why the page has no data
	Data      any

	query url.Values
	// live is false for the first response, which omits data that must be requested from other
	// nodes so that the page appears at once.
	live bool
	// cache holds slow results between the updates of one stream.
	cache cache
}

// Selected returns the namespace that the user chose, as opposed to that of the page's object.
func (v *view) Selected() string {
	if slices.Contains([]string{"project", "application", "resource", "snapshot"}, v.Page) {
		return ""
	}
	return v.Namespace
}

// A loader returns the data of a page, and sets the title of v.
type loader func(ctx context.Context, v *view) (any, error)

// page returns the handler for a page and for the stream of its updates.
func (s *server) page(name string, load loader) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v := &view{
			Page: name, Title: "Error", Namespace: r.URL.Query().Get("ns"), Build: s.build, Version: s.Backend.Cfg.Versions.GetVersion(),
			Caller: backend.CallerFrom(r.Context()), query: r.URL.Query(),
		}
		if r.Header.Get("Accept") == eventStreamType {
			s.serveUpdates(w, r, v, load)
			return
		}
		s.writeHTML(w, s.load(r.Context(), v, load), "layout", v)
	}
}

// load fills in v and returns the HTTP status code of the page.
func (s *server) load(ctx context.Context, v *view, load loader) int {
	v.Visible = s.visibleNamespaces(ctx)
	v.Stale = s.staleness(ctx)
	v.Failure = nil
	v.MayApply = s.mayApply(v.Caller)
	v.HasCustom = s.hasCustomObjects(ctx)
	var err error
	if v.Data, err = load(ctx, v); err != nil {
		v.Failure = s.failure(ctx, err)
		return v.Failure.status
	}
	return http.StatusOK
}

func (s *server) writeHTML(w http.ResponseWriter, status int, name string, data any) {
	var b bytes.Buffer
	if err := s.templates.ExecuteTemplate(&b, name, data); err != nil {
		s.Backend.Log.Error("failed to render a dashboard page", "template", name, "err", err)
		http.Error(w, "The page cannot be rendered; see the agent's log.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	if status == http.StatusServiceUnavailable { // only pages have this status, never actions
		backend.SetRetryAfter(w.Header())
	}
	w.WriteHeader(status)
	_, _ = b.WriteTo(w) // the client may have disconnected
}

// link returns a relative URL. params alternates names and values; empty values are omitted.
func link(page string, params ...string) string {
	query := url.Values{}
	for i := 0; i+1 < len(params); i += 2 {
		if params[i+1] != "" {
			query.Set(params[i], params[i+1])
		}
	}
	if len(query) == 0 {
		return page
	}
	return page + "?" + query.Encode()
}
