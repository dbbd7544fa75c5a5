//go:build lab

package labtest

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/network/addressprovider/hetznertest"
	"github.com/skein-dev/skein/agent/network/dnsprovider/dnsprovidertest"
)

// testdata/released has a directory for each release. commands.txt has the command lines that the
// release added to its manual. codes.txt and paths.txt have the exit codes and JSON fields that the
// release produced for those lines. To record codes.txt and paths.txt, run:
//
//	go test -tags lab ./agent/lab/labtest -run ReleasedCommandLines/COMMIT -write-released -timeout 30m
var writeReleased = flag.Bool("write-released", false, "run the released build and record its results")

// outcome holds the results of the lines of a commands.txt.
type outcome struct {
	codes []string // "CODE LINE"
	paths []string // "LINE: PATH"
}

func TestReleasedCommandLinesWork(t *testing.T) {
	for _, release := range releases {
		t.Run(release, func(t *testing.T) { checkCommandLines(t, release) })
	}
}

func checkCommandLines(t *testing.T, release string) {
	current := bin
	t.Cleanup(func() { bin = current })
	if *writeReleased {
		old := releasedBin(t, release)
		bin = old
		checkPage(t, release)
		first, second := runLines(t, release, old), runLines(t, release, old)
		if diff := cmp.Diff(first.codes, second.codes); diff != "" {
			t.Errorf("two runs of the released build differ:\n%s", diff)
		}
		stable := slices.DeleteFunc(first.paths, func(p string) bool { return !slices.Contains(second.paths, p) })
		writeLines(t, release, "codes.txt", first.codes)
		writeLines(t, release, "paths.txt", stable)
		return
	}

	clients := map[string]string{"current client": current}
	if release == previousRelease {
		clients["released client"] = releasedBin(t, release)
	}
	for client, dir := range clients {
		t.Run(client, func(t *testing.T) {
			got := runLines(t, release, dir)
			if diff := cmp.Diff(readLines(t, release, "codes.txt"), got.codes); diff != "" {
				t.Errorf("exit codes (-released +got):\n%s", diff)
			}
			for _, path := range readLines(t, release, "paths.txt") {
				if !slices.Contains(got.paths, path) {
					t.Errorf("missing from the JSON output: %s", path)
				}
			}
		})
	}
}

func readLines(t *testing.T, release, name string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", "released", release, name))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

func writeLines(t *testing.T, release, name string, lines []string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join("testdata", "released", release, name), []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}

var (
	pageBlock       = regexp.MustCompile("(?ms)^```\n(.*?)^```$")
	trailingComment = regexp.MustCompile(` {2,}.*| +#.*`)
	continuation    = regexp.MustCompile(`( \\)?\n +`)
)

// checkPage checks that every command line in the release's manual is in the commands.txt of that
// release or an earlier one.
func checkPage(t *testing.T, release string) {
	t.Helper()
	path := release + ":docs/reference/skein.md"
	if !atLeast(release, release030) {
		path = release + ":docs/cli.md"
	}
	page, err := exec.CommandContext(t.Context(), "git", "show", path).Output()
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, earlier := range releases[:slices.Index(releases, release)+1] {
		lines = append(lines, readLines(t, earlier, "commands.txt")...)
	}
	for _, block := range pageBlock.FindAllStringSubmatch(string(page), -1) {
		for line := range strings.Lines(continuation.ReplaceAllString(block[1], " ")) {
			line = trailingComment.ReplaceAllString(strings.TrimSpace(line), "")
			if !strings.HasPrefix(line, "#") && !slices.Contains(lines, line) && !slices.Contains(lines, "~ "+line) && !slices.Contains(lines, "# "+line) {
				t.Errorf("missing from commands.txt: %s", line)
			}
		}
	}
}

// runLines runs the release's command lines on a node of a new lab, using the skein binary in the
// directory client.
func runLines(t *testing.T, release, client string) outcome {
	l := startLab(t, 4) // three voters remain after one node is removed
	work := t.TempDir()
	if err := os.CopyFS(work, os.DirFS("testdata/released/files")); err != nil {
		t.Fatal(err)
	}
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	outside := serveOutside(t)
	ageRecipient := identity.Recipient().String()
	replacer := strings.NewReplacer(
		"https://192.0.2.10:7373", "https://10.213.0.2:7373", "skeinp1-…", `"$PERSON"`, "--token TOKEN", `--token "$PERSON"`,
		"nginx:1.27", "skein/demo:v1", "--publish 8080", fmt.Sprintf("--publish %d", freePort(t)), "revoke 7f3k9q", `revoke "$TOKEN_ID"`,
		"postgres:17", "skein/demo:v1", "shop/app:v2", "app:v2", "--node nas", "--node n2", "curl …", "cat compose.yaml", "ssh …", "cat >/dev/null",
		"age1…", ageRecipient, "pvc-…", `"$VOLUME"`, "--passphrase-file FILE", "--passphrase-file passphrase.txt",
		"shop.example.com", "shop.internal", "https://example.com", "https://shop.internal", "*.example.com", "*.shop.internal",
		"https://hooks.slack.com", outside+"/hook", "https://ntfy.example.com", outside+"/hook", "https://status.example.com", outside+"/hook",
		"mail.example.com", "10.213.0.1:2525", "https://acme.zerossl.com", "https://10.213.0.1:9001",
		"--provider hetzner --token-file token.txt", "--provider hetzner --token-file token.txt --url "+outside+"/hetzner/v1",
		"--url https://example.com/route --token-file -", "--url "+outside+"/hook/route --token-file - <token.txt",
		"--provider cloudflare", "--provider cloudflare --endpoint "+outside+"/cloudflare",
		"--provider hetzner --token-file -", "--provider hetzner --endpoint "+outside+"/hetzner-dns --token-file - <token.txt",
		"nicolaka/netshoot -- ss -ltnp", "app:v2 -- ls", "--size 50Gi --mirrored", "--size 64Mi --mirrored",
		"2026-12-20T030000Z-5f3a9c", `"$BACKUP"`, "cluster-1a2b3c4d", `"$SCHEDULE"`,
		"nginx:1.28", "skein/demo:v2", "--port 80 --env TZ", "--port 8080 --env TZ", "--replace shop.example.com", "--replace www.example.com",
	)
	socket := filepath.Join(l.dir, "n1", "skein.sock")
	script := []string{
		`skein() { timeout --foreground --preserve-status -s INT "$limit" "$CLIENT/skein" "$@"; }`,
		`tries() { for try in 1 2 3 4 5; do "$1"; code=$?; [ $code = 7 ] || break; sleep 1; done; }`, // 7 means there is no leader at the moment
		"limit=100", "mkdir out",
	}
	var lines []string
	for _, line := range readLines(t, release, "commands.txt") {
		text, isSetup := strings.CutPrefix(line, "+ ")
		text, endless := strings.CutPrefix(text, "~ ")
		switch {
		case line == "" || line[0] == '#':
		case isSetup:
			script = append(script, fmt.Sprintf("line() { %s\n}\ntries line >out/prepare 2>&1 </dev/null; [ $code = 0 ] || { cat out/prepare; exit 1; }", replacer.Replace(text)))
		default:
			if endless {
				script = append(script, "limit=1")
			}
			script = append(script, fmt.Sprintf("line() { %s\n}\ntries line >out/%[2]d 2>out/%[2]d.err </dev/null; echo $code >out/%[2]d.code; limit=100", replacer.Replace(text), len(lines)))
			lines = append(lines, text)
		}
	}
	cmd := l.command("skeind", "lab", "exec", "--name", name, "n1", "--", "bash", "-c", strings.Join(script, "\n"))
	cmd.Dir = work
	cmd.Env = append(cmd.Env, "HOME="+work, "PATH="+filepath.Join(work, "bin")+":"+os.Getenv("PATH"), "ARCH="+runtime.GOARCH,
		"CLIENT="+client, "SKEIN_SOCKET="+socket, "SKEIN_CONFIG="+filepath.Join(work, "contexts.json"), "PASSWORD=swordfish",
		"KUBECONFIG="+filepath.Join(work, "kubeconfig"), "BROWSER=true", "AGE_IDENTITY="+identity.String(), "OUTSIDE="+outside,
		"AWS_ENDPOINT_URL="+outside, "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret",
		"PERSON="+strings.TrimSpace(l.skein("token", "create", "--role", "view", "-q")), "TOKEN_ID="+l.tokenID())
	if got := l.do(cmd); got.code != 0 {
		t.Fatalf("exit code %d\n%s%s", got.code, got.out, got.err)
	}
	return l.readOutcome(lines, filepath.Join(work, "out"))
}

// serveOutside serves the bucket "bucket" and mocks of the DNS and address providers, and accepts all
// requests below /hook/. It listens on the lab's first node, and returns its URL.
func serveOutside(t *testing.T) string {
	t.Helper()
	objects := s3mem.New()
	if err := objects.CreateBucket("bucket"); err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("/", gofakes3.New(objects, gofakes3.WithLogger(gofakes3.DiscardLog())).Server())
	mux.HandleFunc("/hook/", func(http.ResponseWriter, *http.Request) {})
	project := hetznertest.Project{Token: "token", FloatingIPs: []hetznertest.FloatingIP{{IP: "203.0.113.7"}}}
	mux.Handle("/hetzner/", http.StripPrefix("/hetzner", hetznertest.New(project)))
	mux.Handle("/hetzner-dns/", http.StripPrefix("/hetzner-dns", dnsprovidertest.NewHetzner("example.com", "token")))
	mux.Handle("/cloudflare/", http.StripPrefix("/cloudflare", dnsprovidertest.NewCloudflare("example.com", "token")))
	ln, err := place.Node(name, "n1").Listen("10.213.0.1:9000")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: ln, Config: &http.Server{Handler: mux}}
	server.Start()
	t.Cleanup(server.Close)
	return server.URL
}

// tokenID creates a token and returns its ID.
func (l *lab) tokenID() string {
	l.Helper()
	var token struct{ ID string }
	if err := json.Unmarshal([]byte(l.skein("token", "create", "-o", "json")), &token); err != nil || token.ID == "" {
		l.Fatalf("create a token: got %+v, %v; want an ID", token, err)
	}
	return token.ID
}

func (l *lab) readOutcome(lines []string, dir string) (out outcome) {
	l.Helper()
	for i, line := range lines {
		code, err := os.ReadFile(filepath.Join(dir, fmt.Sprint(i, ".code")))
		if err != nil {
			l.Fatal(err)
		}
		stderr, _ := os.ReadFile(filepath.Join(dir, fmt.Sprint(i, ".err")))
		l.Logf("%s $ %s\n%s", strings.TrimSpace(string(code)), line, stderr)
		out.codes = append(out.codes, strings.TrimSpace(string(code))+" "+line)
		if !strings.HasSuffix(line, "-o json") {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, fmt.Sprint(i)))
		if err != nil {
			l.Fatal(err)
		}
		paths := map[string]bool{}
		for values := json.NewDecoder(bytes.NewReader(text)); values.More(); { // "skein audit" prints one value per entry
			var value any
			if err := values.Decode(&value); err != nil {
				l.Errorf("%s printed invalid JSON: %v", line, err)
				break
			}
			walkJSON(value, "", paths)
		}
		for path := range paths {
			out.paths = append(out.paths, line+": "+path)
		}
	}
	slices.Sort(out.paths)
	return out
}

// walkJSON records the path of every leaf value in the map found. Keys that users or nodes choose
// appear as "*".
func walkJSON(value any, path string, found map[string]bool) {
	switch v := value.(type) {
	case map[string]any:
		for name, child := range v {
			if strings.HasSuffix(path, ".labels") || strings.HasSuffix(path, ".annotations") || strings.ContainsAny(name, "./:") {
				name = "*"
			}
			walkJSON(child, path+"."+name, found)
		}
	case []any:
		for _, child := range v {
			walkJSON(child, path+"[]", found)
		}
	default:
		found[path] = true
	}
}
