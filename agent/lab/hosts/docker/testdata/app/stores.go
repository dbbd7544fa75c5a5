package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const storeTimeout = 3 * time.Second

type store interface {
	add(id int) error
	list() ([]string, error)
	clear() error
}

func newStore(name string) store {
	if host, ok := strings.CutPrefix(name, "postgres://"); ok {
		return postgres(host + ":5432")
	}
	if host, ok := strings.CutPrefix(name, "redis://"); ok {
		return redis(host + ":6379")
	}
	return file(filepath.Join(name, "orders"))
}

// exchange sends a request that makes the server close the connection, and returns the response.
func exchange(address, request string) (string, error) {
	conn, err := net.DialTimeout("tcp", address, storeTimeout)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(storeTimeout)); err != nil {
		return "", err
	}

	if _, err := io.WriteString(conn, request); err != nil {
		return "", err
	}
	response, err := io.ReadAll(conn)
	return string(response), err
}

type file string

func (f file) add(id int) error {
	out, err := os.OpenFile(string(f), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, " %d\n", id) // the space separates it from a torn write
	return errors.Join(err, out.Sync(), out.Close())
}

func (f file) list() ([]string, error) {
	text, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return strings.Fields(string(text)), err
}

func (f file) clear() error { return os.Remove(string(f)) }

type redis string

// command returns the words of a reply, without its header.
func (r redis) command(text string) ([]string, error) {
	response, err := exchange(string(r), text+"\r\nQUIT\r\n")
	if err != nil {
		return nil, err
	}
	reply, complete := strings.CutSuffix(response, "\r\n+OK\r\n")
	if !complete || strings.HasPrefix(reply, "-") {
		return nil, fmt.Errorf("redis: %q", response)
	}
	_, value, _ := strings.Cut(reply, "\r\n")
	return strings.Fields(value), nil
}

func (r redis) add(id int) error {
	_, err := r.command(fmt.Sprintf(`APPEND orders " %d"`, id))
	return err
}

func (r redis) list() ([]string, error) { return r.command("GET orders") }

func (r redis) clear() error {
	_, err := r.command("FLUSHALL")
	return err
}

type postgres string

func message(kind, body string) string {
	return string(binary.BigEndian.AppendUint32([]byte(kind), uint32(len(body)+4))) + body
}

// query runs a statement that returns at most one column.
func (p postgres) query(statement string) ([]string, error) {
	const startup = "\x00\x03\x00\x00user\x00postgres\x00\x00"
	response, err := exchange(string(p), message("", startup)+message("Q", statement+"\x00")+message("X", ""))
	if err != nil {
		return nil, err
	}

	var rows []string
	in := strings.NewReader(response)
	for {
		var header [5]byte
		if _, err := io.ReadFull(in, header[:]); err != nil {
			return nil, fmt.Errorf("postgres: %w", err)
		}
		body := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
		if _, err := io.ReadFull(in, body); err != nil {
			return nil, fmt.Errorf("postgres: %w", err)
		}

		switch header[0] {
		case 'D':
			rows = append(rows, string(body[6:])) // after the number of columns and the length
		case 'E':
			return nil, fmt.Errorf("postgres: %q", body)
		case 'C':
			return rows, nil
		}
	}
}

func (p postgres) add(id int) error {
	_, err := p.query(fmt.Sprintf("INSERT INTO orders VALUES (%d)", id))
	return err
}

func (p postgres) list() ([]string, error) { return p.query("SELECT id FROM orders") }

func (p postgres) clear() error {
	_, err := p.query("DELETE FROM orders")
	return err
}
