package sshshell

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// A PasswordFunc returns the password for sudo. attempt counts from 0.
type PasswordFunc func(user string, attempt int) (string, error)

// BecomeRoot makes later scripts run as root, with sudo if necessary. If password is nil, sudo must
// work without one.
func (s *Shell) BecomeRoot(ctx context.Context, password PasswordFunc) error {
	out, err := s.Run(ctx, `echo "$(id -u) $(id -un)"; [ "$(id -u)" = 0 ] || command -v sudo >/dev/null`)
	uid, user, _ := strings.Cut(strings.TrimSpace(out), " ")
	if _, failed := errors.AsType[*ExitError](err); failed {
		return clierr.Failed("log in as root, or install sudo", "%s is not root, and the host has no sudo", user)
	}
	if err != nil || uid == "0" {
		return err
	}
	options := "-n"
	hint := "run the command in a terminal to enter the password, log in as root, or allow sudo without a password (NOPASSWD)"
	if password != nil {
		options = "-S -p " + Quote(s.marker+" password\n")
		hint = "log in as root, or as a user who may run any command with sudo"
	}
	line := fmt.Sprintf("exec sudo %s sh -c %s 2>&1", options, Quote(s.greeting()))
	for attempt := 0; ; attempt++ {
		_, _ = fmt.Fprintln(s.in, line) // receive reports a closed connection
		text, word, err := s.receive()
		if err != nil {
			s.Close()
			return clierr.Failed(hint, "%s cannot become root: %s", user, lastLines(text))
		}
		if word != "password" || password == nil {
			return nil
		}
		if line, err = password(user, attempt); err != nil {
			s.Close()
			return err
		}
	}
}
