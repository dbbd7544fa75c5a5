package volume

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// NFS describes how to mount an export.
type NFS struct {
	Server   string   // host name or address
	Options  []string // as for mount(8), such as nfsvers=4.1 or noatime
	ReadOnly bool
}

const (
	nfsPort = "2049"
	// nfsDialTimeout limits how long the server may take to accept a connection. The kernel would
	// wait for minutes.
	nfsDialTimeout = 5 * time.Second
)

// nfsFlags maps generic mount options, which the NFS client does not parse, to mount flags. Options
// that map to 0 are defaults or only affect mount(8) itself.
var nfsFlags = map[string]uintptr{
	"ro": unix.MS_RDONLY, "noatime": unix.MS_NOATIME, "nodiratime": unix.MS_NODIRATIME, "relatime": unix.MS_RELATIME, "strictatime": unix.MS_STRICTATIME,
	"nosuid": unix.MS_NOSUID, "nodev": unix.MS_NODEV, "noexec": unix.MS_NOEXEC, "sync": unix.MS_SYNCHRONOUS, "dirsync": unix.MS_DIRSYNC,
	"defaults": 0, "rw": 0, "async": 0, "atime": 0, "suid": 0, "dev": 0, "exec": 0, "auto": 0, "noauto": 0, "_netdev": 0, "nofail": 0, "bg": 0, "fg": 0,
}

// split separates the mount options into kernel flags, the requested version, the server port and
// the options for the NFS client.
func (n *NFS) split() (flags uintptr, version, port string, rest []string) {
	port = nfsPort
	for _, options := range n.Options {
		for option := range strings.SplitSeq(options, ",") {
			option = strings.TrimSpace(option)
			name, value, _ := strings.Cut(option, "=")
			if flag, ok := nfsFlags[option]; ok {
				flags |= flag
				continue
			}
			switch name {
			case "", "retry", "addr", "clientaddr":
			case "vers", "nfsvers":
				version = value
			case "v2", "v3", "v4", "v4.0", "v4.1", "v4.2":
				version = name[1:]
			case "port":
				port = value
				rest = append(rest, option)
			default:
				rest = append(rest, option)
			}
		}
	}
	if n.ReadOnly {
		flags |= unix.MS_RDONLY
	}
	return flags | unix.MS_NODEV, version, port, rest
}

// nfsVersions returns the protocol versions to try, in order. The kernel does not negotiate: it
// reads "vers=4" as 4.0, which many servers have disabled.
func nfsVersions(version string, options []string) []string {
	if version != "" && version != "4" {
		return []string{version}
	}
	if slices.ContainsFunc(options, func(o string) bool { return strings.HasPrefix(o, "minorversion=") }) {
		return []string{"4"}
	}
	return []string{"4.2", "4.1", "4.0"}
}

// versionRefused reports whether a lower minor version may succeed. A kernel that lacks a version
// returns EINVAL, and some servers reject a version with EACCES.
func versionRefused(err error) bool {
	return errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EACCES)
}

// mountFunc has the signature of unix.Mount.
type mountFunc func(source, target, fstype string, flags uintptr, data string) error

// mount mounts an export with the highest version that both sides support. It can block forever.
func (n *NFS) mount(ctx context.Context, export, target string, mount mountFunc) error {
	flags, version, port, rest := n.split()
	server, client, err := n.probeServer(ctx, port)
	if err != nil {
		return err
	}
	host := server.String()
	if server.Is6() {
		host = "[" + host + "]"
	}
	var failure error
	for _, v := range nfsVersions(version, rest) {
		data := append([]string{"vers=" + v, "addr=" + server.String(), "clientaddr=" + client.String()}, rest...)
		if strings.HasPrefix(v, "3") {
			data = slices.Delete(data, 2, 3) // clientaddr is only for version 4
		}
		err := mount(host+":"+export, target, "nfs", flags, strings.Join(data, ","))
		if !versionRefused(err) {
			return n.explain(export, err)
		}
		// Keep an "access denied" error from 4.2 if the server then reports that a lower version is
		// unsupported.
		if !errors.Is(failure, unix.EACCES) && (failure == nil || !errors.Is(err, unix.EPROTONOSUPPORT)) {
			failure = err
		}
		if ctx.Err() != nil {
			break
		}
	}
	return n.explain(export, failure)
}

// probeServer connects to the server, and returns the server's address and the local address of the
// connection.
func (n *NFS) probeServer(ctx context.Context, port string) (server, client netip.Addr, err error) {
	ctx, cancel := context.WithTimeout(ctx, nfsDialTimeout)
	defer cancel()
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(n.Server, port))
	if err != nil {
		return server, client, fmt.Errorf("nfs server %s is not responding: %w", n.Server, err)
	}
	defer conn.Close()
	remote := conn.RemoteAddr().(*net.TCPAddr).AddrPort()
	local := conn.LocalAddr().(*net.TCPAddr).AddrPort()
	return remote.Addr().Unmap(), local.Addr().Unmap(), nil
}

// explain adds the likely cause to a mount error.
func (n *NFS) explain(export string, err error) error {
	hint := ""
	switch {
	case err == nil:
		return nil
	case errors.Is(err, errMountTimeout):
		hint = ": the server accepts connections but does not respond"
	case errors.Is(err, unix.ENODEV):
		hint = `: this node's kernel has no NFS client; load it with "modprobe nfs"`
	case errors.Is(err, unix.EPROTONOSUPPORT):
		hint = ": the server does not support this version; for an old server, set mountOptions: [nfsvers=3, nolock]"
	case errors.Is(err, unix.ENOENT):
		hint = ": the server has no such export"
	case errors.Is(err, unix.EACCES), errors.Is(err, unix.EPERM):
		hint = ": the server denied access to this node"
	case errors.Is(err, unix.EINVAL):
		hint = ": the kernel rejected one of the mountOptions"
	}
	return fmt.Errorf("mount %s:%s: %w%s", n.Server, export, err, hint)
}
