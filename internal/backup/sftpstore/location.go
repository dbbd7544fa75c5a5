package sftpstore

import (
	"cmp"
	"errors"
	"net"
	"path"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Scheme starts the name of every Location.
const Scheme = "sftp://"

// A Location is a directory on an SFTP server. User and Port may be empty.
type Location struct {
	User, Host, Port string
	// Path is absolute, or relative to the directory in which a login starts.
	Path string
}

// locationPattern allows no part that ssh could take for an option, or a shell for code.
var locationPattern = regexp.MustCompile(`^sftp://(?:(\w[\w.@-]*)@)?(?:(\w[\w.-]*)|\[([0-9a-fA-F.]*:[0-9a-fA-F:.]*)\])(?::([0-9]+))?(/.*)$`)

// ParseLocation parses sftp://[USER@]HOST[:PORT]/PATH. A path that starts with /~ is in the user's home
// directory. The path is literal, without percent-encoding. The error omits the text, which may have a
// password.
func ParseLocation(text string) (Location, error) {
	m := locationPattern.FindStringSubmatch(text)
	if m == nil || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return Location{}, errors.New("an SFTP destination must be given as sftp://USER@HOST[:PORT]/PATH, without a password")
	}
	l := Location{User: m[1], Host: m[2] + m[3], Port: m[4], Path: path.Clean(m[5])}
	if port, err := strconv.ParseUint(l.Port, 10, 16); l.Port != "" && (err != nil || port == 0) {
		return Location{}, errors.New("the port of an SFTP destination must be between 1 and 65535")
	}

	if rest, inHome := strings.CutPrefix(l.Path+"/", "/~/"); inHome {
		l.Path = path.Clean(rest)
	}
	return l, nil
}

// String returns the location in a canonical form.
func (l Location) String() string {
	server := l.Host
	if strings.Contains(server, ":") {
		server = "[" + server + "]"
	}
	if l.User != "" {
		server = l.User + "@" + server
	}
	if l.Port != "" {
		server += ":" + l.Port
	}

	if path.IsAbs(l.Path) {
		return Scheme + server + l.Path
	}
	return Scheme + server + path.Join("/~", l.Path)
}

// Address returns HOST:PORT.
func (l Location) Address() string { return net.JoinHostPort(l.Host, cmp.Or(l.Port, "22")) }
