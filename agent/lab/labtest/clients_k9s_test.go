//go:build lab && clients

package labtest

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"syscall"

	"golang.org/x/sys/unix"
)

// testK9s operates k9s on a pseudo-terminal. k9s redraws only the cells that change, so the test
// has it save each table to a file instead of interpreting the screen.
func testK9s(k *kubeLab) {
	k.deploy()
	// k9s converts the paths of saved tables to lower case, and TempDir contains the test's name.
	dir, err := os.MkdirTemp("", "k9s")
	if err != nil {
		k.Fatal(err)
	}
	k.Cleanup(func() { _ = os.RemoveAll(dir) })
	// k9s would otherwise query GitHub for a newer release.
	k.writeFile(filepath.Join(dir, "config.yaml"), "k9s:\n  skipLatestRevCheck: true\n")

	master, slave, err := openPTY()
	if err != nil {
		k.Fatal(err)
	}
	defer master.Close()
	if err := unix.IoctlSetWinsize(int(slave.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 50, Col: 200}); err != nil {
		k.Fatal(err)
	}
	dumps, log := filepath.Join(dir, "dumps"), filepath.Join(dir, "log")
	cmd := k.client("k9s", "--splashless", "--screen-dump-dir", dumps, "--logFile", log)
	cmd.Env = append(cmd.Env, "TERM=xterm", "K9S_CONFIG_DIR="+dir)
	cmd.Stdin = slave
	cmd.Stdout = slave
	cmd.Stderr = slave
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		k.Fatal(err)
	}
	_ = slave.Close()
	k.Cleanup(func() {
		_ = cmd.Wait() // the end of the test's context kills it
		if k.Failed() {
			k.Log(k.readFile(log))
		}
	})
	screen, err := os.Create(filepath.Join(dir, "screen"))
	if err != nil {
		k.Fatal(err)
	}
	defer screen.Close()
	go func() { _, _ = io.Copy(screen, master) }()

	send := func(keys string) {
		k.Helper()
		if _, err := master.WriteString(keys); err != nil {
			k.Fatal(err)
		}
	}
	// expectTable saves the current view until it has a line that matches pattern.
	expectTable := func(pattern string) {
		k.Helper()
		k.await(clientTimeout/3, "k9s to show "+pattern, func() string {
			send("\x13") // Ctrl-S
			files, _ := filepath.Glob(filepath.Join(dumps, "*", "*", "*"))
			last := "no saved table"
			for _, file := range files {
				last = k.readFile(file)
				if regexp.MustCompile(pattern).MatchString(last) {
					return ""
				}
			}
			return "got " + last
		})
	}

	k.awaitMatch(screen.Name(), `Running`)
	expectTable(`web-.*,1/1,Running`)
	send(":deployments\r")
	expectTable(`web,.*2/2`)
	k.kubectl("scale", "deploy/web", "--replicas=3")
	expectTable(`web,.*3/3`)
	send(":services\r")
	expectTable(`web,ClusterIP,`)
	send(":nodes\r")
	expectTable(`n3,Ready,`)
}
