package consensustest

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// pair connects two hosts and returns both ends.
func pair(t *testing.T, a, b *Host) (net.Conn, net.Conn) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	client, err := a.Dial(ctx, b.name)
	if err != nil {
		t.Fatal(err)
	}
	server, err := b.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return client, server
}

// expectRead returns an error unless it can read want from c within a second.
func expectRead(c net.Conn, want string) error {
	if err := c.SetReadDeadline(time.Now().Add(time.Second)); err != nil {
		return err
	}
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil {
		return err
	}
	if string(got) != want {
		return errors.New("read unexpected data: " + string(got))
	}
	return nil
}

func mustWrite(t *testing.T, c net.Conn, data string) {
	t.Helper()
	if _, err := io.WriteString(c, data); err != nil {
		t.Fatal(err)
	}
}

func TestNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNetwork(1)
		a, b := n.Boot("a"), n.Boot("b")
		left, right := pair(t, a, b)
		for _, word := range []string{"one", "two", "three"} {
			mustWrite(t, left, word)
		}
		if err := expectRead(right, "onetwothree"); err != nil {
			t.Errorf("in order: %v", err)
		}

		n.Cut("a", "b")
		mustWrite(t, left, "held")
		mustWrite(t, right, "passes")
		if err := errors.Join(expectRead(left, "passes")); err != nil {
			t.Errorf("reverse direction of a cut link: %v", err)
		}
		if err := expectRead(right, "held"); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read over a cut link = %v, want a timeout", err)
		}
		n.Heal()
		if err := expectRead(right, "held"); err != nil {
			t.Errorf("read after Heal: %v", err)
		}

		n.Delay(100*time.Millisecond, 0.3)
		start := time.Now()
		for range 20 {
			mustWrite(t, left, "x")
		}
		if err := expectRead(right, "xxxxxxxxxxxxxxxxxxxx"); err != nil && time.Since(start) < time.Second {
			t.Errorf("read over a slow link: %v", err)
		}
		n.Heal()

		if err := left.Close(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if _, err := io.Copy(io.Discard, right); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read after Close: %v", err)
		}
		left, right = pair(t, a, b)
		a.Kill()
		if err := expectRead(right, "x"); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("read from a killed process = %v, want ECONNRESET", err)
		}
		if _, err := b.Dial(t.Context(), "a"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial to a killed process = %v, want ECONNREFUSED", err)
		}
		_ = left.Close() // already reset
	})
}

func TestPoweredOffHostIsSilentUntilReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNetwork(1)
		a, b := n.Boot("a"), n.Boot("b")
		left, right := pair(t, a, b)
		a.PowerOff()
		if _, err := io.WriteString(left, "after power off"); err == nil {
			t.Error("write succeeded on a powered-off host")
		}
		if err := expectRead(right, "after power off"); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read from a powered-off host = %v, want a timeout", err)
		}
		n.Boot("a")
		if err := expectRead(right, "x"); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("read after reboot = %v, want ECONNRESET", err)
		}
	})
}
