package agenttest

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent"
	imagestore "github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/runtime/image/registry"
)

const (
	blogName = "blog"
	// blogMigration is how long the migration of a slow release takes.
	blogMigration = 5 * time.Second
)

// A blog is the shop's Compose project under another name, for scripted tests of releases. It has the
// shop's CLI and programs, but the model does not check it.
//
// Version N has the image app:N, and N as its variable and in its writable settings file.
type blog struct {
	*shop
	test *testing.T

	override     string // a second Compose file
	registryDown atomic.Bool
	admission    atomic.Pointer[tls.Config] // of the webhook
}

// inBlog deploys version 1 to a new cluster, stores a post in its database, and calls script.
func inBlog(t *testing.T, script func(*blog)) {
	t.Helper()
	inBlogOn(t, 1, script)
}

// inBlogOn is like inBlog, with the seed that selects the size of the cluster.
func inBlogOn(t *testing.T, seed uint64, script func(*blog)) {
	t.Helper()
	t.Parallel()
	skipIfShort(t)

	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		b := &blog{shop: newShop(ctx, t, seed), test: t}
		defer b.shutDown(cancel)

		for _, m := range b.machines {
			b.connectOutward(m)
		}
		b.form(len(b.machines))
		if len(b.machines) > 1 {
			b.await("the cluster is healthy", b.settled)
		}
		b.owner = shopUser{name: "owner", token: b.admin, dir: filepath.Join(b.dir, "owner")}
		b.run(b.owner, "volume", "mirror", "--default")

		b.source = checkout{DB: b.newTag("db", ""), Port: 8000, Modes: map[string]string{"migrations": ":ro", "worker.conf": ""}}
		b.source.Files = map[string]string{"migrations/0.sql": "0", "shared.conf": "0", "conf.d/site": "0"}
		b.setMigrationTime(shopTick)
		b.deploy("1")
		b.ci = b.addUser("ci", "edit")
		b.check(os.WriteFile(b.postPath(), []byte("hello"), 0o600))
		script(b)
	})
}

func (b *blog) shutDown(cancel func()) {
	cancel()
	b.commands.Wait()
	b.Stop()
	for _, failure := range b.failed() {
		b.test.Error(failure)
	}
	if b.test.Failed() {
		saveTrace(b.test, strings.ReplaceAll(b.test.Name(), "/", "-")+".trace", b.trace)
	}
}

func (b *blog) connectOutward(m *Machine) {
	configure := m.configure
	open := func(ctx context.Context, reference string, keys ...registry.Keys) (imagestore.Repository, error) {
		if b.registryDown.Load() {
			return nil, errors.New("the registry is down")
		}
		return b.registry.open(ctx, reference, keys...)
	}

	m.configure = func(cfg *agent.Config, proc *process) {
		configure(cfg, proc)
		cfg.Host.Registry = func(agent.Config) imagestore.OpenRepository { return open }
		cfg.Host.DialOutward = func(context.Context, string, string) (net.Conn, error) {
			client, server := net.Pipe()
			go refuseAdmission(server, b.admission.Load())
			return client, nil
		}
	}
}

func (b *blog) check(err error) {
	b.test.Helper()
	if err != nil {
		b.test.Fatal(err)
	}
}

// expectExit waits for a command, checks its exit code and parts of its output, and returns the output.
func (b *blog) expectExit(cmd *command, code int, parts ...string) string {
	b.test.Helper()
	b.finish(cmd)
	b.test.Logf("exit code %d:\n%.4000s", cmd.code, cmd.output)
	if cmd.code != code {
		b.test.Fatalf("want exit code %d", code)
	}

	b.expectText(cmd.output, parts...)
	return strings.TrimSpace(cmd.output)
}

func (b *blog) expectText(output string, parts ...string) {
	b.test.Helper()
	for _, part := range parts {
		if !strings.Contains(output, part) {
			b.test.Errorf("the output lacks %q", part)
		}
	}
}

// run runs a command that must succeed.
func (b *blog) run(user shopUser, args ...string) string {
	b.test.Helper()
	return b.expectExit(b.launch(user, args...), 0)
}

// manage runs a command as the owner in the blog's namespace. It must succeed.
func (b *blog) manage(args ...string) string {
	b.test.Helper()
	return b.run(b.owner, append(args, "-n", blogName)...)
}

func (b *blog) addUser(name, role string) shopUser {
	token := b.mustRun(b.owner, "token", "create", "--role", role, "-n", blogName, "--description", name, "--quiet")
	return shopUser{name: name, token: token, dir: filepath.Join(b.dir, name)}
}

func (b *blog) writeFile(name, text string) (path string) {
	path = filepath.Join(b.dir, name)
	b.check(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// checkOut writes a version to the user's directory, and returns the flags that select it.
func (b *blog) checkOut(user shopUser, version string) []string {
	b.source.App = "app:" + version
	b.source.Color = version
	b.source.Files["worker.conf"] = version
	if len(b.registry.history(b.source.App)) == 0 {
		b.registry.push(b.source.App, "0")
	}
	b.check(b.source.writeTo(user.dir))

	flags := []string{"-p", blogName, "-f", filepath.Join(user.dir, "compose.yaml")}
	if b.override != "" {
		flags = append(flags, "-f", b.writeFile(user.name+"/compose.extra.yaml", b.override))
	}
	return flags
}

func (b *blog) launchApply(user shopUser, version string, flags ...string) *command {
	return b.launch(user, slices.Concat([]string{"apply"}, b.checkOut(user, version), flags)...)
}

// deploy applies a version as the owner, and checks that it runs.
func (b *blog) deploy(version string) {
	b.test.Helper()
	b.expectExit(b.launchApply(b.owner, version), 0)
	b.expectVersion(version)
}

func (b *blog) setMigrationTime(d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.step = &step{migrationTime: d}
}

// releaseHalfway applies version 2 as CI, and returns once its migration runs.
func (b *blog) releaseHalfway(migrationTime time.Duration, flags ...string) *command {
	b.setMigrationTime(migrationTime)
	defer b.setMigrationTime(shopTick)

	cmd := b.launchApply(b.ci, "2", flags...)
	b.await("the migration runs", func() string {
		if len(b.containers(shopMigrate)) == 0 {
			return "it does not"
		}
		return ""
	})
	return cmd
}

// containers describes the running containers of some services, with their Pods and versions.
func (b *blog) containers(services ...string) (found []string) {
	for _, i := range b.runningIn(blogName) {
		if slices.Contains(services, i.service) {
			found = append(found, i.String())
		}
	}
	slices.Sort(found)
	return found
}

// expectUntouched checks that the services still have the given containers, and the database its post.
func (b *blog) expectUntouched(before []string) {
	b.test.Helper()
	b.pass(time.Second) // a deleted Pod does not stop at once
	if now := b.containers(shopServices...); !slices.Equal(now, before) {
		b.test.Errorf("the containers are %q, want %q", now, before)
	}
	b.expectPost()
}

func (b *blog) expectVersion(version string) {
	b.test.Helper()
	seen := map[string]bool{}
	for _, i := range b.runningIn(blogName) {
		seen[i.service] = true
		if i.service != shopWeb && i.service != shopWorker {
			continue
		}

		got := i.read()
		wrongFile := i.service == shopWorker && got["worker.conf"] != version
		if got["image"] != "app:"+version+"#0" || got["COLOR"] != version || wrongFile {
			b.test.Errorf("%s runs %s, want version %s", i.service, got, version)
		}
	}

	if !seen[shopDB] || !seen[shopWeb] || !seen[shopWorker] {
		b.test.Errorf("only these services run: %v", seen)
	}
}

func (b *blog) postPath() string {
	volume := b.mustRun(b.owner, "get", "pvc/db", "-n", blogName, "-o", "jsonpath={.spec.volumeName}")
	return filepath.Join(b.mirrors.dir(volume), "post")
}

func (b *blog) expectPost() {
	b.test.Helper()
	if text, err := os.ReadFile(b.postPath()); string(text) != "hello" {
		b.test.Errorf("the database has the post %q (%v), want hello", text, err)
	}
}

// follow waits for the newest release from another computer.
func (b *blog) follow(user shopUser) *command {
	return b.launch(user, "rollout", "status", "-w", "-n", blogName)
}
