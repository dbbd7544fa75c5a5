package sftpstore

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// silentServer returns a connection that finishes the handshake of SFTP, and then never answers.
func silentServer() io.ReadWriteCloser {
	client, server := net.Pipe()
	go func() {
		const version3 = "\x00\x00\x00\x05\x02\x00\x00\x00\x03"
		io.ReadFull(server, make([]byte, len(version3)))
		io.WriteString(server, version3)
		io.Copy(io.Discard, server)
	}()
	return client
}

func TestSilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dials := 0
		store := New(Config{Dial: func(context.Context) (io.ReadWriteCloser, error) {
			dials++
			return silentServer(), nil
		}})

		start := time.Now()
		_, err := store.List(t.Context())
		if took := time.Since(start); !errors.Is(err, ErrConnectionLost) || dials < 2 || took > 3*retryPeriod {
			t.Errorf("List() = %v after %s and %d connections, want ErrConnectionLost after some retries", err, took, dials)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start = time.Now()
		_, err = store.List(ctx)
		if took := time.Since(start); !errors.Is(err, context.DeadlineExceeded) || took > time.Second+cancelGrace {
			t.Errorf("List() with a timeout = %v after %s", err, took)
		}
	})
}
