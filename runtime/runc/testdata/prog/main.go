// Command prog is the program that tests run in containers. Its arguments are commands separated by
// ";", which it runs in order.
package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"unsafe"
)

// ignored keeps listeners open until the program exits.
var ignored []net.Listener

// Some files in /proc/self can be read only by the main thread.
func init() { runtime.LockOSThread() }

func main() {
	var command []string
	for _, arg := range append(os.Args[1:], ";") {
		if arg != ";" {
			command = append(command, arg)
			continue
		}
		if len(command) > 0 {
			run(command[0], command[1:])
		}
		command = nil
	}
}

func run(command string, args []string) {
	arg := ""
	if len(args) > 0 {
		arg = args[0]
	}
	number, _ := strconv.Atoi(arg)
	switch command {
	case "exit":
		os.Exit(number)
	case "say":
		fmt.Println(strings.Join(args, " "))
	case "mumble": // without a newline
		fmt.Print(strings.Join(args, " "))
	case "shout":
		fmt.Fprintln(os.Stderr, strings.Join(args, " "))
	case "count":
		out := bufio.NewWriter(os.Stdout)
		for i := range number {
			fmt.Fprintln(out, i)
		}
		_ = out.Flush()
	case "sleep": // until SIGTERM
		c := make(chan os.Signal, 1)
		signal.Notify(c, syscall.SIGTERM)
		fmt.Println("sleeping")
		<-c
	case "stubborn": // until SIGKILL
		signal.Ignore(syscall.SIGTERM)
		fmt.Println("stubborn")
		for {
			_ = syscall.Pause()
		}
	case "heed": // until the given signal
		signal.Ignore(syscall.SIGTERM)
		c := make(chan os.Signal, 1)
		signal.Notify(c, map[string]os.Signal{"SIGQUIT": syscall.SIGQUIT, "SIGUSR1": syscall.SIGUSR1}[arg])
		fmt.Println("heeding")
		<-c
	case "cat":
		_, _ = io.Copy(os.Stdout, os.Stdin)
	case "lines": // echo each line as it arrives
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			fmt.Println("got " + in.Text())
		}
	case "serve":
		l, err := net.Listen("tcp", arg)
		check(err)
		fmt.Println("serving")
		go func() {
			for {
				c, err := l.Accept()
				check(err)
				_, _ = io.WriteString(c, "hello")
				_ = c.Close()
			}
		}()
	case "ignore":
		l, err := net.Listen("tcp", arg)
		check(err)
		ignored = append(ignored, l)
		fmt.Println("ignoring")
	case "ping": // without raw socket privileges
		_, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_DGRAM, syscall.IPPROTO_ICMP)
		fmt.Println("ping:", err)
	case "dial":
		network := "tcp"
		if strings.HasPrefix(arg, "/") {
			network = "unix"
		}
		c, err := net.Dial(network, arg)
		check(err)
		_, _ = io.Copy(os.Stdout, c)
		fmt.Println()
	case "spawn", "background", "call": // start a child whose commands are separated by ","; "call" waits for it, and "background" gives it a process group
		args = strings.Split(strings.ReplaceAll(strings.Join(args, "\x00"), ",", ";"), "\x00")
		p, err := os.StartProcess("/proc/self/exe", append([]string{"prog"}, args...), &os.ProcAttr{
			Files: []*os.File{nil, os.Stdout, os.Stderr}, Sys: &syscall.SysProcAttr{Setpgid: command == "background"},
		})
		check(err)
		if command == "call" {
			_, err := p.Wait()
			check(err)
			return
		}
		fmt.Println("spawned", p.Pid)
	case "reap": // reap children forever and print their statuses
		c := make(chan os.Signal, 1)
		signal.Notify(c, syscall.SIGCHLD)
		fmt.Println("reaping")
		for range c {
			var status syscall.WaitStatus
			for pid, _ := syscall.Wait4(-1, &status, syscall.WNOHANG, nil); pid > 0; pid, _ = syscall.Wait4(-1, &status, syscall.WNOHANG, nil) {
				fmt.Println("reaped: exit code", status.ExitStatus(), "signal", int(status.Signal()))
			}
		}
	case "pid":
		fmt.Println("pid", os.Getpid())
	case "namespace": // print this process's namespace of the given type
		link, err := os.Readlink("/proc/self/ns/" + arg)
		check(err)
		fmt.Println(link)
	case "ps": // print the command lines of all other processes
		lines, err := filepath.Glob("/proc/[0-9]*/cmdline")
		check(err)
		for _, path := range lines {
			text, err := os.ReadFile(path)
			if err == nil && !strings.HasPrefix(path, "/proc/"+strconv.Itoa(os.Getpid())+"/") {
				fmt.Println(strings.ReplaceAll(strings.TrimRight(string(text), "\x00"), "\x00", " "))
			}
		}
	case "kill": // arguments: signal number and PID
		_, pid, _ := strings.Cut(strings.Join(args, " "), " ")
		n, err := strconv.Atoi(pid)
		check(err)
		if err := syscall.Kill(n, syscall.Signal(number)); err != nil {
			fmt.Println("kill:", err)
			return
		}
		fmt.Println("sent", number)
	case "fork": // try to fork N children
		n, err := strconv.Atoi(arg)
		check(err)
		forked := 0
		for range n {
			pid, _, e := syscall.RawSyscall6(syscall.SYS_CLONE, uintptr(syscall.SIGCHLD), 0, 0, 0, 0, 0)
			for pid == 0 && e == 0 { // the child blocks forever
				_, _, _ = syscall.RawSyscall6(syscall.SYS_PPOLL, 0, 0, 0, 0, 0, 0)
			}
			if e == 0 {
				forked++
			}
		}
		fmt.Println("forked", forked)
	case "burn": // spin for N million iterations
		x := uint64(1)
		for range number * 1_000_000 {
			x = x*6364136223846793005 + 1
		}
		fmt.Println("burnt", x != 0)
	case "eat": // allocate N MiB
		var kept [][]byte
		for range number {
			b := make([]byte, 1<<20)
			for i := 0; i < len(b); i += 4096 {
				b[i] = 1
			}
			kept = append(kept, b)
		}
		fmt.Println("ate", len(kept))
	default:
		inspect(command, strings.Join(args, " "), arg, number)
	}
}

// inspect runs the commands that report on the container's environment.
func inspect(command, rest, arg string, number int) {
	switch command {
	case "hostname":
		name, err := os.Hostname()
		check(err)
		fmt.Println(name)
	case "env":
		fmt.Println(os.Getenv(arg))
	case "id":
		groups, _ := os.Getgroups()
		fmt.Println(os.Getuid(), os.Getgid(), groups)
	case "status": // print one field of /proc/self/status
		text, err := os.ReadFile("/proc/self/status")
		check(err)
		for line := range strings.Lines(string(text)) {
			if rest, ok := strings.CutPrefix(line, arg+":"); ok {
				fmt.Println(arg, strings.TrimSpace(rest))
			}
		}
	case "limit": // print one line of /proc/self/limits
		text, err := os.ReadFile("/proc/self/limits")
		check(err)
		for line := range strings.Lines(string(text)) {
			if strings.HasPrefix(line, rest) {
				fmt.Println(strings.Join(strings.Fields(line), " "))
			}
		}
	case "read":
		text, err := os.ReadFile(arg)
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println(strings.TrimSpace(string(text)))
	case "open": // arguments: "r" or "rw", and a path
		path := strings.TrimPrefix(strings.TrimPrefix(rest, "rw "), "r ")
		flags := os.O_RDONLY | syscall.O_NONBLOCK
		if arg == "rw" {
			flags = os.O_RDWR | syscall.O_NONBLOCK
		}
		if _, err := os.OpenFile(path, flags, 0); err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println("opened", path)
	case "mknod": // a character device
		var path string
		var major, minor int
		_, err := fmt.Sscan(rest, &path, &major, &minor)
		check(err)
		if err := syscall.Mknod(path, syscall.S_IFCHR|0o666, major<<8|minor); err != nil {
			fmt.Println("mknod", path, err)
			return
		}
		fmt.Println("made", path)
	case "write":
		if err := os.WriteFile(arg, []byte("written"), 0o644); err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println("wrote", arg)
	case "leave": // arguments: path and text
		path, text, _ := strings.Cut(rest, " ")
		check(os.WriteFile(path, []byte(text), 0o644))
	case "grow": // write N KiB of zeros to a file, followed by a marker
		path, n, _ := strings.Cut(rest, " ")
		kib, _ := strconv.Atoi(n)
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		check(err)
		for range kib {
			if _, err := f.Write(make([]byte, 1024)); err != nil {
				fmt.Println(err)
				return
			}
		}
		_, err = f.WriteString("the last word")
		check(err)
	case "confinement":
		confinement()
	case "pwd":
		dir, err := os.Getwd()
		check(err)
		fmt.Println(dir)
	case "fds": // print the inherited descriptors
		entries, err := filepath.Glob("/proc/self/fd/*")
		check(err)
		for _, e := range entries {
			to, err := os.Readlink(e)
			fd, _ := strconv.Atoi(filepath.Base(e))
			// Go opens everything with close-on-exec, which an inherited descriptor cannot have.
			flags, _, _ := syscall.Syscall(syscall.SYS_FCNTL, uintptr(fd), syscall.F_GETFD, 0)
			if err == nil && flags&syscall.FD_CLOEXEC == 0 {
				fmt.Println(filepath.Base(e), to)
			}
		}
	case "size": // print the terminal size after N changes
		c := make(chan os.Signal, 1)
		signal.Notify(c, syscall.SIGWINCH)
		fmt.Println("ready")
		for range number {
			<-c
		}
		var size struct{ rows, columns, x, y uint16 }
		_, _, e := syscall.Syscall(syscall.SYS_IOCTL, 0, syscall.TIOCGWINSZ, uintptr(unsafe.Pointer(&size)))
		fmt.Println(size.columns, size.rows, e == 0)
	default:
		fmt.Fprintln(os.Stderr, "unknown command:", command)
		os.Exit(64)
	}
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(65)
	}
}
