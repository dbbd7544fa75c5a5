package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// If dpkg is installed, the test also checks that dpkg sorts the versions in this order.
func TestDebianVersionsSortLikeReleases(t *testing.T) {
	t.Parallel()
	dpkg, lookErr := exec.LookPath("dpkg")
	previous := ""
	for _, tt := range []struct{ version, want string }{ // in ascending order
		{"1bea65f4-dirty", "0~19700101000000.1bea65f4.dirty"},
		{"v0.9.0-dev-1520-g35e38be9", "0.9.0~dev+1520.g35e38be9"},
		{"v0.9.0", "0.9.0"},
		{"v1.0.0-alpha", "1.0.0~alpha"},
		{"v1.0.0-beta-2", "1.0.0~beta.2"},
		{"v1.0.0-rc.1", "1.0.0~rc.1"},
		{"v1.0.0-rc.1-dirty", "1.0.0~rc.1+0.dirty"},
		{"v1.0.0-rc.1-4-gabc1234", "1.0.0~rc.1+4.gabc1234"},
		{"v1.0.0-rc.2", "1.0.0~rc.2"},
		{"v1.0.0-rc.10", "1.0.0~rc.10"},
		{"v1.0.0", "1.0.0"},
		{"v1.0.0-dirty", "1.0.0+0.dirty"},
		{"v1.0.0-4-gabc1234", "1.0.0+4.gabc1234"},
		{"v1.0.0-4-gabc1234-dirty", "1.0.0+4.gabc1234.dirty"},
		{"v1.0.0-10-g0123abc", "1.0.0+10.g0123abc"},
		{"v1.0.1-rc.1", "1.0.1~rc.1"},
		{"v1.0.1+build-5", "1.0.1+build.5"},
	} {
		out, err := exec.CommandContext(t.Context(), "bash", "package/version.sh", tt.version, "0").Output()
		got := strings.TrimSpace(string(out))
		if err != nil || got != tt.want {
			t.Errorf("%s: got %q, %v; want %q", tt.version, got, err, tt.want)
		}
		if lookErr == nil {
			if out, err := exec.CommandContext(t.Context(), dpkg, "--compare-versions", previous, "lt", got).CombinedOutput(); err != nil || len(out) > 0 {
				t.Errorf("dpkg does not sort %q before %q: %v %s", previous, got, err, out)
			}
		}
		previous = got
	}
}

// prermDataDir runs prerm with the given settings file and a fake skeind, and returns the
// SKEIN_DATA_DIR that skeind received.
func prermDataDir(t *testing.T, settings string) string {
	t.Helper()
	dir := t.TempDir()
	script, err := os.ReadFile("package/prerm")
	if err != nil {
		t.Fatal(err)
	}
	relocate := strings.NewReplacer("/etc/default/skein", "./settings", "/run/systemd/system", "./no-systemd")
	const fake = `skeind() { sh -c 'printf %s "${SKEIN_DATA_DIR-unset}"'; }` + "\n"
	if err := os.WriteFile(filepath.Join(dir, "settings"), []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-c", fake+relocate.Replace(string(script)), "prerm", "remove")
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("prerm with %q: %v: %s", settings, err, out)
	}
	return string(out)
}

func TestPrermStopsPodsBeforeAgent(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("package/prerm")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	relocate := strings.NewReplacer("/etc/default/skein", dir+"/settings", "/run/systemd/system", dir)
	const fakes = `skeind() { echo "$1"; }; systemctl() { echo "$1"; }` + "\n"
	out, err := exec.CommandContext(t.Context(), "sh", "-c", fakes+relocate.Replace(string(script)), "prerm", "remove").CombinedOutput()
	if want := "is-active\nhandover\ndisable\ncleanup\n"; err != nil || string(out) != want {
		t.Errorf("prerm ran %q with error %v, want %q", out, err, want)
	}
}

func TestPrermReadsSettingsLikeSystemd(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string]string{
		"":                                    "unset",
		"SKEIN_DATA_DIR=/a":                   "/a",
		"SKEIN_DATA_DIR=":                     "",
		"  SKEIN_DATA_DIR = /my data \t\r\n":  "/my data",
		"SKEIN_DATA_DIR=/a\nSKEIN_DATA_DIR=b": "b",
		"#SKEIN_DATA_DIR=/a\n; it's off\n":    "unset",
		"export SKEIN_DATA_DIR=/a\n":          "unset",
		"SKEIN_DATA_DIR=/a # b\n":             "/a # b",
		"SKEIN_DATA_DIR=/it's\n":              "/it's",
		"SKEIN_DATA_DIR=$HOME`id`$(id);&\n":   "$HOME`id`$(id);&",
		"SKEIN_DATA_DIR=/a\\\n/b\\ \n":        "/a/b ",
		"SKEIN_DATA_DIR='a\\\n b' \"c\"\n":    "a\\\n bc",
		`SKEIN_DATA_DIR="\"\$\\\n"`:           `"$\\n`,

		"SKEIN_LABEL=a=b c\nnot a setting (\nPATH=/none\nSKEIN_DATA_DIR=/a\n": "/a",
		"SKEIN_LABEL=\"x\nSKEIN_DATA_DIR=/a\n\"\n":                            "unset",
	} {
		if got := prermDataDir(t, settings); got != want {
			t.Errorf("%q: got %q, want %q", settings, got, want)
		}
	}
}

// FuzzPrerm checks that no settings file makes prerm fail, and that any value survives quoting.
func FuzzPrerm(f *testing.F) {
	f.Add("A='\"\n(", "it's \"$x\"\n\\")
	f.Fuzz(func(t *testing.T, file, value string) {
		if strings.ContainsRune(file+value, 0) {
			t.Skip("systemd rejects files with NUL")
		}
		prermDataDir(t, file)
		quoted := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value)
		if got := prermDataDir(t, `SKEIN_DATA_DIR="`+quoted+`"`); got != value {
			t.Errorf("got %q, want %q", got, value)
		}
	})
}
