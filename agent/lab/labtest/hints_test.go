//go:build lab

package labtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The test takes each command from the real output. Its claim is outside the context's namespace.
func TestHintsOfAFailoverKeepTheNewerData(t *testing.T) {
	l := startLab(t, 3, "--disk", "2G")
	l.awaitCluster()
	file := filepath.Join(t.TempDir(), "newer.tar.zst")

	// paste repeats a command until it suggests one that matches pattern, and runs that.
	paste := func(pattern string, args ...string) {
		t.Helper()
		suggestion := regexp.MustCompile(`"skein ([^"]*` + pattern + `[^"]*)"`)
		var match []string
		l.await(recoveryTimeout, "a hint with "+pattern, func() string {
			got := l.try(args...)
			match = suggestion.FindStringSubmatch(got.out + got.err)
			if match == nil {
				return got.out + got.err + "."
			}
			return ""
		})
		l.skein(strings.Fields(strings.Replace(match[1], "FILE", file, 1))...)
	}
	write := func(text string) {
		l.skein("exec", "-n", "shop", "deploy/writer", "--", "python3", "-c", `import os; f = open("/data/order", "w"); f.write("`+text+`"); f.flush(); os.fsync(f)`)
	}
	expect := func(want string) {
		t.Helper()
		l.await(recoveryTimeout, "the "+want+" order", func() string {
			if got := l.try("exec", "-n", "shop", "deploy/writer", "--", "python3", "-c", `print(open("/data/order").read())`); got.out != want+"\n" {
				return got.out + got.err + "."
			}
			return ""
		})
	}

	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), "python.tar"))
	l.skein("create", "namespace", "shop")
	l.apply(writer, "-n", "shop", "--timeout", "2m")
	owner := strings.TrimSpace(l.skein("get", "pods", "-n", "shop", "-o", "jsonpath={.items[0].spec.nodeName}"))
	write("older")
	l.skein("volume", "copy", "data", "-n", "shop")
	write("newer")

	l.killUnpredicted("the test is about hints", owner)
	l.awaitNode(recoveryTimeout, owner, "Unknown NodeLost")
	paste("--node-is-off", "status")
	expect("older")

	l.lab("heal")
	paste("volume backup data", "volume", "describe", "data", "-n", "shop")
	paste("volume backup data", "status")
	paste("volume rm data", "status")
	expect("older")

	l.skein("volume", "restore", "data", file, "-n", "shop", "--replace")
	expect("newer")

	l.skein("volume", "mirror", "data", "-n", "shop")
	l.skein("volume", "mirror", "data", "--off", "--no-wait", "-n", "shop")
	l.skein("volume", "mirror", "--all", "-n", "shop")
	l.await(recoveryTimeout, "a snapshot", func() string { return l.try("volume", "snapshot", "data", "-n", "shop").failure() })
	expect("newer")
}
