package main

import (
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

// A sink writes a container's output to its two log files.
type sink struct {
	dir     string
	pipes   [2]int // stdout and stderr; -1 if closed
	input   int    // stdin, held open; -1 if none
	console int    // console socket; -1 if none
	conns   []int  // console connections that have not sent a terminal yet

	terminal    bool  // the container has a terminal, which is pipes[0]
	discards    bool  // no output is stored
	idle        bool  // the terminal is unused and is polled edge-triggered
	maxFileSize int64 // size limit of each file
	chunk       int   // bytes per read, so that a frame is much smaller than a file
	file        int   // -1 if it could not be opened
	size        int64
	lost        int64 // bytes dropped since the last successful write

	pos      shim.Position // position after the last written frame
	posStale bool          // pos does not include what a previous shim wrote to the file
}

func newSink(dir string) *sink {
	s := &sink{dir: dir, pipes: [2]int{-1, -1}, input: -1, console: -1, file: -1}
	limit := int64(shim.DefaultLogLimit)
	if text, err := os.ReadFile(dir + "/" + shim.LimitFile); err == nil {
		if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil {
			limit = max(n, minLimit)
			s.discards = n < 0
		}
	}
	s.maxFileSize = limit / 2
	s.chunk = int(min(s.maxFileSize/4, shim.MaxFrame))
	s.open()
	if old := s.dir + "/" + shim.RotatedLog; s.size == 0 && exists(old) { // a previous shim exited during a rotation
		s.pos = shim.EndPosition(old)
		s.pos.File++
	}
	return s
}

func (s *sink) open() {
	fd, err := syscall.Open(s.dir+"/"+shim.CurrentLog, syscall.O_WRONLY|syscall.O_CREAT|syscall.O_APPEND|syscall.O_CLOEXEC|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return
	}
	var stat syscall.Stat_t
	if err := syscall.Fstat(fd, &stat); err != nil {
		_ = syscall.Close(fd)
		return
	}
	s.file = fd
	s.size = stat.Size
	s.posStale = s.size > 0
}

func (s *sink) close() {
	if s.file >= 0 {
		_ = syscall.Close(s.file)
		s.file = -1
	}
}

// write stores a frame, or counts it as lost.
func (s *sink) write(frame []byte) {
	if s.discards {
		return
	}
	if s.file < 0 {
		s.open()
	}
	if s.size > 0 && s.size+int64(len(frame)) > s.maxFileSize {
		s.rotate()
	}
	if s.size == 0 && s.pos.File > 0 {
		s.append(s.pos.Frame())
	}
	s.flushLost()
	if s.lost > 0 || !s.append(frame) {
		s.lost += int64(len(frame) - shim.HeaderLen)
		return
	}
	s.pos.Advance(frame[3], frame[shim.HeaderLen:])
}

// flushLost writes a frame that records the number of lost bytes, if any.
func (s *sink) flushLost() {
	if s.lost == 0 {
		return
	}
	frame := strconv.AppendInt(make([]byte, shim.HeaderLen, shim.HeaderLen+20), s.lost, 10)
	shim.Header{Stream: shim.Lost, Len: len(frame) - shim.HeaderLen, Time: time.Now().UnixNano()}.Put(frame)
	if s.append(frame) {
		s.lost = 0
	}
}

// append writes a complete frame or nothing, and reports whether it succeeded.
func (s *sink) append(frame []byte) bool {
	if s.file < 0 {
		return false
	}
	n, err := syscall.Write(s.file, frame)
	if n == len(frame) {
		s.size += int64(n)
		return true
	}
	if n > 0 || err != nil {
		_ = syscall.Ftruncate(s.file, s.size)
	}
	return false
}

// rotate replaces the rotated file with the current one and starts a new file.
func (s *sink) rotate() {
	if s.posStale {
		s.pos = shim.EndPosition(s.dir + "/" + shim.CurrentLog)
		s.posStale = false
	}
	s.pos.File++
	s.close()
	_ = os.Rename(s.dir+"/"+shim.CurrentLog, s.dir+"/"+shim.RotatedLog)
	s.size = 0
	s.open()
}

// rotatedLogRetention is how long the rotated file of a container with little output is kept.
const rotatedLogRetention = 7 * 24 * time.Hour

// expire removes the rotated file once its newest output is older than rotatedLogRetention.
func (s *sink) expire(now time.Time) {
	old := s.dir + "/" + shim.RotatedLog
	if info, err := os.Lstat(old); err == nil && now.Sub(info.ModTime()) > rotatedLogRetention {
		_ = os.Remove(old) // retried at the next sweep
	}
}
