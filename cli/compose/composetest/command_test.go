//go:build lab

package composetest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

type options struct {
	stdin    string // name of a project file
	terminal bool
}

// result is the output and exit code of a command.
type result struct {
	args           []string
	stdout, stderr string
	code           int
}

func (r result) detail() string {
	return fmt.Sprintf("%q exited with code %d:\n%s", r.args, r.code, indent(r.stdout+r.stderr))
}

// outcome records only whether the command succeeded, because the engines word their output
// differently.
func (r result) outcome() observation {
	if r.code != 0 {
		return observation{text: "[failed]\n", failed: true, detail: r.detail()}
	}
	return observation{detail: r.detail()}
}

// output records standard output and the exit code.
func (r result) output() observation {
	text := strings.ReplaceAll(r.stdout, "\r", `\r`)
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "[no newline]\n"
	}
	if r.code != 0 {
		text += fmt.Sprintf("[exit %d]\n", r.code)
	}
	if r.stderr == "" {
		return observation{text: text}
	}
	return observation{text: text, detail: "standard error:\n" + indent(r.stderr)}
}

// condition is like output, but the command must succeed.
func (r result) condition() observation {
	o := r.output()
	o.failed = r.code != 0
	return o
}

func indent(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		b.WriteString("  | " + strings.TrimSuffix(line, "\n") + "\n")
	}
	return b.String()
}

// compose runs the engine's equivalent of "docker compose ARGS" in the project's directory.
func (p *project) compose(opts options, args ...string) result {
	return p.execute(opts, func(ctx context.Context) *exec.Cmd { return p.engine.command(ctx, args) })
}

func (p *project) execute(opts options, command func(context.Context) *exec.Cmd) result {
	// Allow twice the step timeout, so that the command's own timeout fires first. Its error
	// message is more useful than "killed".
	ctx, cancel := context.WithTimeout(context.Background(), 2**stepTimeout)
	defer cancel()
	cmd := command(ctx)
	cmd.Dir = p.dir
	cmd.WaitDelay = time.Minute
	// Inherit no other variables, because they could change how a Compose file is interpreted.
	cmd.Env = append(cmd.Env, "PATH="+os.Getenv("PATH"), "HOME="+filepath.Dir(p.dir))
	for name, value := range p.env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	var stdout, stderr bytes.Buffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	if opts.stdin != "" {
		data, err := os.ReadFile(filepath.Join(p.dir, opts.stdin))
		p.must(err)
		cmd.Stdin = bytes.NewReader(data)
	}
	var err error
	if opts.terminal {
		err = runInTerminal(cmd, &stdout)
	} else {
		err = cmd.Run()
	}
	if cmd.ProcessState == nil {
		p.t.Fatalf("run %q: %v", cmd.Args, err)
	}
	return result{args: cmd.Args[1:], stdout: stdout.String(), stderr: stderr.String(), code: cmd.ProcessState.ExitCode()}
}

// runInTerminal runs cmd with a pseudo-terminal of 24 rows and 80 columns as standard input and
// output.
func runInTerminal(cmd *exec.Cmd, output io.Writer) error {
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		return err
	}
	defer master.Close()
	fd := int(master.Fd())
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		return err
	}
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 80}); err != nil {
		return err
	}
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil {
		return err
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		return err
	}
	cmd.Stdin = terminal
	cmd.Stdout = terminal
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	err = cmd.Start()
	terminal.Close()
	if err != nil {
		return err
	}
	io.Copy(output, master) // ends with EIO when the command exits
	return cmd.Wait()
}
