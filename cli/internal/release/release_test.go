package release

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ulikunitz/xz"

	"github.com/skein-dev/skein/internal/protocol/buildversion"
)

func writeTar(w io.WriteCloser, name, text string) {
	files := tar.NewWriter(w)
	files.WriteHeader(&tar.Header{Name: name, Size: int64(len(text))})
	io.WriteString(files, text)
	files.Close()
	w.Close()
}

func archive(root string) string {
	var b bytes.Buffer
	writeTar(gzip.NewWriter(&b), root+"/", "")
	return b.String()
}

func deb(name, version, arch string) string {
	var b bytes.Buffer
	w, _ := xz.NewWriter(&b)
	writeTar(w, "./control", fmt.Sprintf("Package: %s\nVersion: %s\nArchitecture: %s\nDescription: a\n b\n", name, version, arch))
	return fmt.Sprintf("!<arch>\n%-48s%-10d`\n2.0\n%-48s%-10d`\n%s", "debian-binary", 4, "control.tar.xz", b.Len(), &b)
}

func sum(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

func TestResolve(t *testing.T) {
	t.Parallel()
	const debName, armName = "skein_1.2.3.rc.1_amd64.deb", "skein-1.2.3-rc.1-linux-arm64.tar.gz"
	amd := deb("skein", "1.2.3~rc.1", "amd64")
	arm := archive("skein-1.2.3-rc.1-linux-arm64")
	sums := sum(amd) + "  " + debName + "\r\n" + sum(arm) + " *" + armName + "\n"
	dir := t.TempDir()
	for name, text := range map[string]string{
		"good/" + debName: amd, "good/" + armName: arm, "good/SHA256SUMS": sums,
		"good/skein-cli-1.2.3-linux-amd64.tar.gz": archive("skein-cli-1.2.3-linux-amd64"),
		"bad/" + debName: amd + "x", "bad/SHA256SUMS": sums, "bad/other.deb": amd,
		"mixed/" + debName: amd, "mixed/skein_1.0.0_amd64.deb": deb("skein", "1.0.0", "amd64"),
		"odd/renamed_arm64.deb": amd, "odd/vim.deb": deb("vim", "9", "amd64"), "odd/page.tar.gz": "<html>not found</html>",
		"odd/cli.tar.gz": archive("skein-cli-1.2.3-linux-amd64"),
	} {
		os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755)
		os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644)
	}
	web := httptest.NewServer(http.FileServer(http.Dir(dir)))
	defer web.Close()
	const both = "v1.2.3-rc.1: arm64.tar.gz true, amd64.deb true"
	for _, tt := range []struct {
		opt  Options
		want string
	}{
		{Options{Source: dir + "/good"}, both},
		{Options{Source: dir + "/good", Arches: []string{"amd64"}}, "v1.2.3-rc.1: amd64.deb true"},
		{Options{Source: dir + "/good/" + armName}, "v1.2.3-rc.1: arm64.tar.gz true"},
		{Options{Source: dir + "/odd/renamed_arm64.deb"}, "v1.2.3-rc.1: amd64.deb false"},
		{Options{Source: web.URL + "/good", SHA256: sum(sums)}, both},
		{Options{Source: web.URL + "/good/" + debName + "?key=1", SHA256: strings.ToUpper(sum(amd))}, "amd64.deb true"},
		{Options{Source: web.URL + "/good/" + debName}, "is not authenticated"},
		{Options{Source: web.URL + "/none.deb", SHA256: sum(amd)}, "404 Not Found"},
		{Options{Source: web.URL + "/good", SHA256: sum(amd)}, "checksum mismatch for SHA256SUMS"},
		{Options{Source: dir + "/good/" + debName, SHA256: sum(arm)}, "checksum mismatch"},
		{Options{Source: dir + "/good/" + debName, SHA256: "abc"}, "64 hexadecimal digits"},
		{Options{Source: dir + "/bad"}, "checksum mismatch"},
		{Options{Source: dir + "/bad/other.deb"}, "does not list other.deb"},
		{Options{Source: dir + "/mixed"}, "more than one version"},
		{Options{Source: dir + "/odd"}, "has no skein package"},
		{Options{Source: dir + "/odd/vim.deb"}, `contains the package "vim"`},
		{Options{Source: dir + "/odd/page.tar.gz"}, "is not a skein package"},
		{Options{Source: dir + "/odd/cli.tar.gz"}, "is not a skein package"},
	} {
		r, err := Resolve(t.Context(), tt.opt)
		got := fmt.Sprint(err)
		if err == nil {
			var files []string
			for _, f := range r.Files {
				files = append(files, fmt.Sprint(f.Arch, f.Kind, " ", f.Verified))
			}
			got = r.Version + ": " + strings.Join(files, ", ")
			r.Close()
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("Resolve(%+v) = %s, want %s", tt.opt, got, tt.want)
		}
	}
	os.Rename(dir+"/good", dir+"/package")
	if got, want := beside(dir+"/skein"), filepath.Join(dir, "package"); got != want {
		t.Errorf("beside = %q, want %q", got, want)
	}
}

func TestResolveKeepsArchiveCompressed(t *testing.T) {
	t.Parallel()
	const root = "skein-1.2.3-linux-arm64"
	file := archive(root)
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		io.WriteString(w, file)
	}))
	defer web.Close()

	r, err := Resolve(t.Context(), Options{Source: web.URL + "/" + root + ".tar.gz", SHA256: sum(file)})
	if err != nil {
		t.Fatal(err)
	}
	r.Close()
}

func TestVersions(t *testing.T) {
	t.Parallel()
	ordered := []string{"v0.3.0", "v0.4.0-dev-99-gabc", "v0.4.0-dev-100-g123-dirty", "v0.4.0-rc.1", "v0.4.0-rc.1-4-gabc", "v0.4.0-dirty", "v0.4.0-2-gabc", "v0.10.0"}
	for i, a := range ordered {
		for _, b := range ordered[:i] {
			if order, ok := buildversion.Compare(a, b); order != 1 || !ok {
				t.Errorf("Compare(%s, %s) = %d, %t, want 1, true", a, b, order, ok)
			}
		}
	}
	if _, ok := buildversion.Compare("3c9fb031", "v0.4.0"); ok {
		t.Error("Compare ordered a commit hash")
	}
	for _, version := range append(ordered, "dev", "3c9fb031") {
		out, err := exec.CommandContext(t.Context(), "bash", "../../../agent/skeind/package/version.sh", version, "0").Output()
		if got := fromDebian(strings.TrimSpace(string(out))); err != nil || got != version {
			t.Errorf("fromDebian(%s) = %s, %v, want %s", out, got, err, version)
		}
	}
}
