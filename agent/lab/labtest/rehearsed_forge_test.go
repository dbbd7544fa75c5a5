//go:build lab && hosts

package labtest

import (
	"crypto/tls"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/dev/testregistry"
)

const (
	forgeHost  = "git.example.com"
	forgeFiles = "testdata/forge/"
	forgeIssue = "/api/v1/repos/owner/notes/issues/1"

	// agent/lab/images/gitea.sh builds these versions.
	oldGitea = "1.25.4"
	newGitea = "1.25.5"
)

// A forge is Gitea with PostgreSQL, Redis and nginx on one server. Their data is in host directories.
type forge struct {
	*lab
	registry    string
	images      map[string]imageSpec // by tag, and Gitea's by version
	data, holds string               // directories on the host
	applyArgs   []string
	site        siteClient
	customer    *customer

	published int // the number of the newest build
}

// openForge installs oldGitea, and starts a customer who comments on an issue and attaches files to it.
func openForge(t *testing.T, applyFlags ...string) *forge {
	t.Helper()
	f := &forge{data: t.TempDir(), holds: t.TempDir(), registry: debianRegistry(t), lab: startLab(t, 1)}
	t.Setenv("REGISTRY", f.registry)
	t.Setenv("DATA", f.data)
	t.Setenv("HOLDS", f.holds)
	f.images = map[string]imageSpec{
		"nginx:1.22":  f.debianImage("nginx"),
		"redis:7":     f.debianImage("redis"),
		"postgres:15": f.databaseImage(f.debianImage("postgres"), "trust-entrypoint.sh", "/var/lib/postgresql/data"),
		oldGitea:      f.giteaImage(oldGitea),
		newGitea:      f.giteaImage(newGitea),
	}

	f.publish(oldGitea, "good")
	f.applyArgs = append([]string{"apply", "-f", forgeFiles + "compose.yaml", "--node", "n1", "--allow", "--timeout", updateTimeout.String()}, applyFlags...)
	f.show(f.applyArgs...)

	f.site = siteClient{clientVia(f.onHost("switch"), "10.213.0.1:443"), forgeHost}
	f.site.client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	f.awaitVersion(oldGitea)
	token := f.createIssue()

	// Gitea rejects concurrent changes of an issue's attachments.
	f.customer = f.visit(forgeHost, f.site.client.Transport, drillTimeout,
		&customerStream{kind: "comments", rate: 2, store: giteaComments{token}, maxOpen: 10},
		&customerStream{kind: "uploads", rate: 1, store: giteaAttachments{token}, maxOpen: 1})
	t.Cleanup(f.customer.report)
	f.customer.awaitService(2)
	return f
}

func (f *forge) withForgeFile(spec imageSpec, file string) imageSpec {
	content, err := os.ReadFile(forgeFiles + file)
	f.check(err)
	return f.withFile(spec, entry{file, 0o755, content})
}

func (f *forge) giteaImage(version string) imageSpec {
	spec := f.loadImage("../../../.cache/gitea-images/gitea-" + version + ".tar")
	spec.config.Config.Entrypoint = []string{"/gitea-entrypoint"}
	spec.config.Config.Env = []string{"GITEA_WORK_DIR=/data", "HOME=/data", "USER=www-data"}
	return f.withForgeFile(f.withForgeFile(spec, "app.ini"), "gitea-entrypoint")
}

// publish moves all four tags to a new build. gitea-entrypoint defines the behaviors.
func (f *forge) publish(version, behavior string) {
	f.published++
	push := func(tag string, spec imageSpec) {
		config := &spec.config.Config
		config.Entrypoint = slices.Concat([]string{"/hold"}, config.Entrypoint)
		config.Env = slices.Concat(config.Env, []string{"BUILD=" + strconv.Itoa(f.published), "BEHAVIOR=" + behavior})
		f.pushImage(f.registry+"/"+tag, f.withForgeFile(spec, "hold"), testregistry.OCIIndex)
	}

	gitea := f.images[version]
	if strings.HasPrefix(behavior, "destroys") { // with psql
		gitea.layers = slices.Concat(gitea.layers, f.images["postgres:15"].layers[1:2])
	}
	push("gitea:1", gitea)
	for _, tag := range []string{"nginx:1.22", "redis:7", "postgres:15"} {
		push(tag, f.images[tag])
	}
}

// createIssue creates a user, a repository and forgeIssue.
func (f *forge) createIssue() giteaToken {
	printed := strings.Fields(f.skein("exec", "--project-name", "forge", "--user", "www-data", "gitea",
		"gitea", "admin", "user", "create", "--username", "owner", "--email", "owner@example.com", "--random-password",
		"--must-change-password=false", "--access-token", "--access-token-scopes", "all"))
	token := giteaToken(printed[len(printed)-1])

	f.check(token.post(f.site, "/api/v1/user/repos", "application/json", `{"name": "notes", "auto_init": true}`))
	f.check(token.post(f.site, "/api/v1/repos/owner/notes/issues", "application/json", `{"title": "Notes"}`))
	return token
}

func (f *forge) awaitVersion(version string) {
	f.Helper()
	f.await(drillTimeout, "Gitea "+version, func() string {
		if text, err := f.site.get("/api/v1/version"); !strings.Contains(text, version) {
			return fmt.Sprint(text, err)
		}
		return ""
	})
}

// hold keeps the containers of a build from starting their programs, until resume is called.
func (f *forge) hold(build int) (resume func()) {
	file := filepath.Join(f.holds, strconv.Itoa(build))
	f.check(os.WriteFile(file, nil, 0o644))
	return func() { f.check(os.Remove(file)) }
}

func (f *forge) startTrial() finishFunc {
	return f.startSkein(slices.Concat(f.applyArgs, []string{"--pull", "--trial"})...)
}

// startDoomedTrial starts a trial that will return to the first build, and waits until that has stopped.
// finish also checks that the directories have not changed from then until it starts again.
func (f *forge) startDoomedTrial() (finish finishFunc) {
	f.Helper()
	resumeOld := f.hold(1)
	resumeNew := f.hold(f.published)
	finishApply := f.startTrial()

	f.awaitPhase("forge", release.TrialClosing, release.TrialSaving, release.TrialStarting)
	expectIdentical := f.recordTree(f.data)
	resumeNew()

	return func(code int, parts ...string) {
		f.Helper()
		f.awaitPhase("forge", release.TrialRecovering)
		expectIdentical()
		resumeOld()
		finishApply(code, parts...)
	}
}

type giteaToken string

func (token giteaToken) post(site siteClient, path, contentType, body string) error {
	_, err := site.do(http.MethodPost, path, http.Header{"Authorization": {"token " + string(token)}, "Content-Type": {contentType}}, body)
	return err
}

// listGitea returns one field of all objects in a collection of forgeIssue.
func listGitea(site siteClient, collection, field string) (values []string, _ error) {
	text, err := site.get(forgeIssue + collection)
	if err != nil {
		return nil, err
	}

	var objects []map[string]any
	err = decodeResponse(text, &objects)
	for _, object := range objects {
		values = append(values, fmt.Sprint(object[field]))
	}
	return values, err
}

type giteaComments struct{ giteaToken }

func (c giteaComments) put(site siteClient, number int) error {
	return c.post(site, forgeIssue+"/comments", "application/json", fmt.Sprintf(`{"body": %q}`, itemText(number)))
}

func (giteaComments) list(site siteClient) ([]int, error) {
	texts, err := listGitea(site, "/comments", "body")
	return intactItems(texts, itemText), err
}

type giteaAttachments struct{ giteaToken }

func (a giteaAttachments) put(site siteClient, number int) error {
	var body strings.Builder
	form := multipart.NewWriter(&body)

	// Writing to a Builder cannot fail.
	file, _ := form.CreateFormFile("attachment", fmt.Sprintf("upload%d.txt", number))
	_, _ = io.WriteString(file, itemFile(number))
	_ = form.Close()
	return a.post(site, forgeIssue+"/assets", form.FormDataContentType(), body.String())
}

func (giteaAttachments) list(site siteClient) ([]int, error) {
	urls, err := listGitea(site, "/assets", "browser_download_url")
	if err != nil {
		return nil, err
	}
	return intactFiles(site, urls)
}
