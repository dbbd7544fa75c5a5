// Package testsshd lets tests run an OpenSSH server that was unpacked instead of installed. Only
// tests and benchmarks import this package.
package testsshd

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// T is the part of testing.TB that this package uses.
type T interface {
	Context() context.Context
	Cleanup(func())
	TempDir() string
	Helper()
	Error(args ...any)
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

// script runs sshd in a mount namespace with another /etc/passwd. It is a format for that file and
// the command.
const script = `#!/bin/sh
exec unshare --mount sh -ec 'mount --bind "$0" /etc/passwd; exec "$@"' '%s' %s "$@"
`

// privilegeSeparationUser is the account that installing the package would have created.
const privilegeSeparationUser = "sshd:x:65534:65534::/run/sshd:/usr/sbin/nologin\n"

// Program returns the path of a program that takes the arguments of sshd, and replaces itself with
// the sshd in PATH. The caller must be root, and must provide the directory /run/sshd.
func Program(t T) string {
	t.Helper()
	sshd, err := exec.LookPath("sshd")
	if err != nil {
		t.Fatalf(`%v; run "make test-deps", and append .cache/debian/bin to PATH`, err)
	}

	users, err := os.ReadFile("/etc/passwd")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	passwd := filepath.Join(dir, "passwd")
	if err := os.WriteFile(passwd, []byte(string(users)+privilegeSeparationUser), 0o600); err != nil {
		t.Fatal(err)
	}

	program := filepath.Join(dir, "sshd")
	if err := os.WriteFile(program, fmt.Appendf(nil, script, passwd, command(sshd)), 0o700); err != nil {
		t.Fatal(err)
	}
	return program
}

// command returns sshd with the options that name its helper programs, quoted for the shell.
// OpenSSH has such helpers since 9.8, and by default looks for them in /usr/lib.
func command(sshd string) string {
	words := []string{sshd}
	for option, helper := range map[string]string{"SshdSessionPath": "sshd-session", "SshdAuthPath": "sshd-auth"} {
		path := filepath.Join(filepath.Dir(sshd), "../openssh-server/usr/lib/openssh", helper)
		if _, err := os.Stat(path); err == nil {
			words = append(words, "-o", option+"="+path)
		}
	}
	return "'" + strings.Join(words, "' '") + "'"
}
