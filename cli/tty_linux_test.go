package cli

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/cli/internal/clitest"
)

// console is a terminal that runs skein in its own session.
type console struct {
	t      *testing.T
	master *os.File
	cmd    *exec.Cmd
	fake   *fake
	before unix.Termios // initial terminal settings
	seen   bytes.Buffer
}

// onTerminal runs skein on a terminal with 100 columns and 30 rows.
func onTerminal(t *testing.T, f *fake, line string, env ...string) *console {
	t.Helper()
	dir, err := os.MkdirTemp("", "sk")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	listener, err := net.Listen("unix", filepath.Join(dir, "s"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(serve(f, listener))
	master, slave := openTerminal(t)
	defer slave.Close()
	c := &console{t: t, master: master, fake: f, cmd: exec.CommandContext(t.Context(), "skein", strings.Fields(line)...)}
	c.resize(100, 30)
	c.before = c.modes()
	c.cmd.Stdin = slave
	c.cmd.Stdout = slave
	c.cmd.Stderr = slave
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	c.cmd.Env = append(os.Environ(), append([]string{"SKEIN_SOCKET=" + filepath.Join(dir, "s"), "TERM=xterm", "GORACE=atexit_sleep_ms=0"}, env...)...)
	if err := c.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return c
}

func openTerminal(t *testing.T) (master, slave *os.File) {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	master = os.NewFile(uintptr(fd), "/dev/ptmx") // non-blocking, so that deadlines work
	t.Cleanup(func() { master.Close() })
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	slave, err = os.OpenFile("/dev/pts/"+strconv.Itoa(number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	modes, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	modes.Lflag |= unix.NOFLSH // otherwise Ctrl-C discards unread output, including the CLI's reply
	if err := unix.IoctlSetTermios(fd, unix.TCSETS, modes); err != nil {
		t.Fatal(err)
	}
	return master, slave
}

func (c *console) resize(columns, rows uint16) {
	c.t.Helper()
	raw, err := c.master.SyscallConn()
	if err != nil {
		c.t.Fatal(err)
	}
	var ioctlErr error
	err = raw.Control(func(fd uintptr) {
		ioctlErr = unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{Col: columns, Row: rows})
	})
	if err := errors.Join(err, ioctlErr); err != nil {
		c.t.Fatal(err)
	}
}

func (c *console) modes() unix.Termios {
	c.t.Helper()
	raw, err := c.master.SyscallConn()
	if err != nil {
		c.t.Fatal(err)
	}
	var termios *unix.Termios
	var ioctlErr error
	err = raw.Control(func(fd uintptr) { termios, ioctlErr = unix.IoctlGetTermios(int(fd), unix.TCGETS) })
	if err := errors.Join(err, ioctlErr); err != nil {
		c.t.Fatal(err)
	}
	return *termios
}

func (c *console) press(keys string) {
	c.t.Helper()
	if _, err := c.master.WriteString(keys); err != nil {
		c.t.Fatal(err)
	}
}

var whitespace = regexp.MustCompile(`\s+`)

// shows reports whether terminal output contains text, ignoring line wrapping and indentation.
func shows(output, text string) bool {
	return strings.Contains(whitespace.ReplaceAllString(output, " "), whitespace.ReplaceAllString(text, " "))
}

// waitForText reads until the terminal has shown text.
func (c *console) waitForText(text string) {
	c.t.Helper()
	buffer := make([]byte, 4096)
	if err := c.master.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
		c.t.Fatal(err)
	}
	for !shows(c.seen.String(), text) {
		n, err := c.master.Read(buffer)
		c.seen.Write(buffer[:n])
		if err != nil && !shows(c.seen.String(), text) {
			c.t.Fatalf("waiting for %q: %v; the terminal shows:\n%q", text, err, c.seen.String())
		}
	}
}

// waitForExit reads until EOF, checks the exit code and returns all output.
func (c *console) waitForExit(code int) string {
	c.t.Helper()
	if _, err := io.Copy(&c.seen, c.master); err != nil && !errors.Is(err, syscall.EIO) { // EIO means that the other end is closed
		c.t.Fatal(err)
	}
	var exit *exec.ExitError
	if err := c.cmd.Wait(); err != nil && !errors.As(err, &exit) {
		c.t.Fatal(err)
	}
	if got := c.cmd.ProcessState.ExitCode(); got != code {
		c.t.Errorf("exit code %d, want %d; the terminal shows:\n%q", got, code, c.seen.String())
	}
	return c.seen.String()
}

// waitForCall blocks until the fake cluster receives the named call.
func (c *console) waitForCall(name string) {
	c.t.Helper()
	for call := range c.fake.calls {
		if call == name {
			return
		}
	}
}

func TestExecTerminal(t *testing.T) {
	c := onTerminal(t, newFake(), "exec -it web-1 -- size")
	c.waitForText("size 100x30 tty=true env=[TERM=xterm]")
	c.press("\x03") // sent to the program as input, not handled as a signal
	c.waitForText(`key "\x03"`)
	c.resize(120, 40)
	c.waitForText("resized 120x40")
	c.waitForExit(3)
}

func TestExecRestoresTerminal(t *testing.T) {
	c := onTerminal(t, newFake(), "exec -it web-1 -- fail")
	c.waitForExit(42)
	if after := c.modes(); after != c.before {
		t.Errorf("terminal modes after exit = %v, want the initial modes %v", after, c.before)
	}
}

func TestProgressRedraws(t *testing.T) {
	shown := onTerminal(t, newFake(), "scale deploy/web --replicas 1").waitForExit(0)
	if !shows(shown, "\x1b[2K") {
		t.Errorf("got output %q, want an escape sequence that redraws the progress line", shown)
	}
	want := "deployment/web scaled to 1\npod/web-1 is ready on n1\ndeployment/web: 1 of 1 ready\n"
	if got := clitest.Screen(strings.ReplaceAll(shown, "\r\n", "\n")); got != want {
		t.Errorf("screen:\n%s\nwant:\n%s", got, want)
	}
}

func TestInterruptWait(t *testing.T) {
	c := onTerminal(t, newFake(), "scale deploy/late --replicas 1")
	c.waitForCall("Await")
	c.press("\x03")
	if shown := c.waitForExit(130); !shows(shown, "skein: stopped waiting for deployment/late; the change continues in the background") {
		t.Errorf("the terminal shows:\n%q", shown)
	}
}

func TestInterruptSnapshotSuggestsList(t *testing.T) {
	c := onTerminal(t, newFake(), "volume snapshot data --name slow")
	c.waitForText("taking the snapshot")
	c.press("\x03")
	if shown := c.waitForExit(130); !shows(shown, "that may have canceled the change") || !shows(shown, "skein volume snapshot data --list") {
		t.Errorf("the terminal shows:\n%q", shown)
	}
}

func TestInterruptDeleteOmitsDescribeHint(t *testing.T) {
	c := onTerminal(t, newFake(), "delete deploy/late")
	c.waitForCall("Await")
	c.press("\x03")
	if shown := c.waitForExit(130); !shows(shown, "stopped waiting for") || shows(shown, "skein describe") {
		t.Errorf("the terminal shows:\n%q", shown)
	}
}

func TestInterruptDrainSuggestsUncordon(t *testing.T) {
	c := onTerminal(t, newFake(), "drain slow")
	c.waitForText("is cordoned")
	c.press("\x03")
	if shown := c.waitForExit(130); !shows(shown, "the change continues in the background") || !shows(shown, `"skein node uncordon slow" to cancel the drain`) {
		t.Errorf("the terminal shows:\n%q", shown)
	}
}

func TestInterruptDrainWithoutLeader(t *testing.T) {
	f := newFake()
	f.mode = "noleader"
	c := onTerminal(t, f, "drain n1")
	c.waitForText("waiting for a leader")
	c.press("\x03")
	if shown := c.waitForExit(130); !shows(shown, "no leader accepted the request") || shows(shown, "continues") {
		t.Errorf("the terminal shows:\n%q", shown)
	}
}

func TestInterruptWatchIsSilent(t *testing.T) {
	f := newFake()
	f.mode = "endless"
	c := onTerminal(t, f, "get pods -w")
	c.waitForCall("watching")
	c.waitForText("web-1")
	c.press("\x03")
	if shown := c.waitForExit(130); shows(shown, "skein:") {
		t.Errorf("the terminal shows:\n%q", shown)
	}
}

func TestLogsColorPerPod(t *testing.T) {
	colored := onTerminal(t, newFake(), "logs deploy/web").waitForExit(0)
	for _, want := range []string{"\x1b[36mweb-1/web | \x1b[0mfrom the first Pod", "\x1b[33mweb-22/web | \x1b[0mfrom the second Pod"} {
		if !strings.Contains(colored, want) {
			t.Errorf("%q is missing from %q", want, colored)
		}
	}
	if plain := onTerminal(t, newFake(), "logs deploy/web", "NO_COLOR=1").waitForExit(0); strings.Contains(plain, "\x1b") {
		t.Errorf("got color despite NO_COLOR: %q", plain)
	}
}

func TestLogsOnTerminalKeepOnlyColors(t *testing.T) {
	if got, want := onTerminal(t, newFake(), "logs escapes").waitForExit(0), "\x1b[31mred\r\n\x1b[0m"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAttachDetachKeys(t *testing.T) {
	c := onTerminal(t, newFake(), "attach -it shell")
	c.waitForText("size 100x30")
	c.press("a\x10b") // Ctrl-P is buffered until the next key
	c.waitForText(`got "a\x10b"`)
	c.press("\x03") // forwarded to the container
	c.waitForText(`got "\x03"`)
	c.press("\x10\x11")
	c.waitForText("detached; the container is still running")
	c.waitForExit(0)
	if after := c.modes(); after != c.before {
		t.Errorf("terminal modes after exit = %v, want the initial modes %v", after, c.before)
	}
}

func TestPortForwardClosesConnections(t *testing.T) {
	c := onTerminal(t, newFake(), "port-forward web-1 :80 :9")
	c.waitForText("-> 9\r\n")
	var addrs []string
	for line := range strings.Lines(c.seen.String()) {
		addrs = append(addrs, strings.Fields(line)[2])
	}
	conn, err := net.Dial("tcp", addrs[0])
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "hello "); err != nil {
		t.Fatal(err)
	}
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(conn); err != nil || string(got) != "HELLO bye" {
		t.Errorf("read from the forwarded port = %q, %v; want the Pod's reply and no error", got, err)
	}
	refused, err := net.Dial("tcp", addrs[1])
	if err == nil { // otherwise the reset arrived before Dial returned
		defer refused.Close()
		_, err = refused.Read(make([]byte, 1))
	}
	if !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("connection to a closed port: got %v, want a reset", err)
	}
	c.waitForText("nothing listens on port 9")
	held, err := net.Dial("tcp", addrs[0]) // stays open until Ctrl-C
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	if _, err := io.WriteString(held, "x"); err != nil {
		t.Fatal(err)
	}
	if _, err := held.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	c.press("\x03")
	c.waitForExit(130)
}

// The server picks a Pod for each connection, so every request must name the Service. A named port
// refers to a port of the Service.
func TestPortForwardToService(t *testing.T) {
	f := newFake()
	c := onTerminal(t, f, "port-forward svc/web :http")
	c.waitForText("-> 80\r\n")
	addr := strings.Fields(c.seen.String())[2]
	f.takeRequests()
	for range 2 {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(conn); err != nil || string(got) != "bye" {
			t.Errorf("read from the forwarded port = %q, %v; want the Pod's reply and no error", got, err)
		}
		_ = conn.Close()
	}
	first := 0
	for _, line := range f.takeRequests() {
		if strings.HasPrefix(line, `PortForward {"pod":{"kind":"svc","namespace":"default","name":"web"},"port":80}`) {
			first++
		}
	}
	if first != 2 {
		t.Errorf("%d connections named the Service, want 2", first)
	}
	c.press("\x03")
	c.waitForExit(130)
}

func TestApplyAsksAboutIPv6AndStoresTheAnswer(t *testing.T) {
	file := filepath.Join(t.TempDir(), "compose.yaml")
	if err := os.WriteFile(file, []byte(`services: {web: {image: "web:v1", ports: ["80:80"]}}`), 0o600); err != nil {
		t.Fatal(err)
	}

	for keys, want := range map[string]string{"y\n": `"ipv6":true`, "\n": `"ipv6":false`} {
		f := newFake()
		f.mode = "isolating"
		c := onTerminal(t, f, "apply -p shop -f "+file)
		c.waitForText("[::]:80/tcp of web")
		c.press(keys)
		c.waitForExit(0)
		if requests := strings.Join(f.takeRequests(), "\n"); !strings.Contains(requests, want) {
			t.Errorf("after the answer %q, no request contains %s", keys, want)
		}
	}
}
