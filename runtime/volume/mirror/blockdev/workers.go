package blockdev

import (
	"errors"
	"os"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxWaiting limits the workers that wait for a request. Under load, the others would only be woken
	// for requests that a running worker is about to take.
	maxWaiting = 3
	// spareTimeout is how long a worker beyond those stays available before it exits.
	spareTimeout = 5 * time.Second
)

// A workerPool calls a handler whenever one of its descriptors is readable. One worker is always left
// waiting, so a handler may block without delaying any other.
//
// The workers wait in epoll_wait(2), and the one that the kernel wakes runs the handler. With the
// runtime's poller, each request would wake a second thread.
type workerPool struct {
	spareTimeout time.Duration
	needed       chan struct{} // unbuffered; the spare workers receive from it

	mu       sync.Mutex
	epoll    int                        // set once, together with handlers
	handlers map[int32]func(buf []byte) // by descriptor; nil before the first add
	waiting  int                        // the number of workers that are neither in a handler nor spare
}

func newWorkerPool(spareTimeout time.Duration) *workerPool {
	return &workerPool{spareTimeout: spareTimeout, needed: make(chan struct{})}
}

// add starts to watch a descriptor. After each call of handle, it is not watched until resume is called.
// handle may use buf, which has bufferSize bytes, until it returns.
func (p *workerPool) add(fd int, handle func(buf []byte)) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.handlers == nil {
		epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
		if err != nil {
			return os.NewSyscallError("epoll_create1", err)
		}
		p.epoll = epoll
		p.handlers = map[int32]func([]byte){}
		p.addWaiter()
	}

	if err := p.watch(unix.EPOLL_CTL_ADD, fd); err != nil {
		return os.NewSyscallError("epoll_ctl", err)
	}
	p.handlers[int32(fd)] = handle
	return nil
}

// resume allows the next call of a descriptor's handler, even before the previous one has returned.
func (p *workerPool) resume(fd int) {
	_ = p.watch(unix.EPOLL_CTL_MOD, fd) // it allocates nothing, and cannot fail between add and remove
}

// remove forgets a descriptor that has not been resumed.
func (p *workerPool) remove(fd int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	_ = p.watch(unix.EPOLL_CTL_DEL, fd) // as in resume
	delete(p.handlers, int32(fd))
}

func (p *workerPool) watch(op, fd int) error {
	event := unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLONESHOT, Fd: int32(fd)}
	return unix.EpollCtl(p.epoll, op, fd, &event)
}

// addWaiter makes one more worker wait. The caller holds mu.
func (p *workerPool) addWaiter() {
	p.waiting++
	select {
	case p.needed <- struct{}{}:
	default:
		go p.work()
	}
}

func (p *workerPool) work() {
	buf, free := newBuffer()
	defer free()

	timeout := time.NewTimer(p.spareTimeout)
	for {
		handle := p.next()
		handle(buf)
		if p.waitAgain() {
			continue
		}

		timeout.Reset(p.spareTimeout)
		select {
		case <-p.needed:
		case <-timeout.C:
			// The runtime keeps its idle threads forever, but ends one whose goroutine exits while locked.
			runtime.LockOSThread()
			return
		}
	}
}

// next waits for a readable descriptor, and returns its handler.
func (p *workerPool) next() func(buf []byte) {
	const forever = -1
	var events [1]unix.EpollEvent
	for {
		n, err := unix.EpollWait(p.epoll, events[:], forever)
		if n > 0 {
			break
		}
		if err != nil && !errors.Is(err, unix.EINTR) {
			panic(os.NewSyscallError("epoll_wait", err)) // only invalid arguments cause other errors
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.waiting--
	if p.waiting == 0 {
		p.addWaiter()
	}
	return p.handlers[events[0].Fd]
}

// waitAgain reports whether a worker whose handler has returned may wait for another request.
func (p *workerPool) waitAgain() bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.waiting == maxWaiting {
		return false
	}
	p.waiting++
	return true
}

// newBuffer returns a worker's buffer, which must not be used after free. It is outside the heap if
// possible, because a fuse.ProtocolServer keeps references to its latest requests. Each idle device
// would otherwise keep some buffers from being collected.
func newBuffer() (buf []byte, free func()) {
	buf, err := unix.Mmap(-1, 0, bufferSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return make([]byte, bufferSize), func() {}
	}
	return buf, func() { _ = unix.Munmap(buf) } // it fails only for another slice
}
