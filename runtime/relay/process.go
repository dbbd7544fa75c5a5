package relay

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/helper"
)

// Command is the argument of skeind that runs a relay.
const Command = "relay"

const (
	processName = "skein-relay"
	controlFD   = 3 // the listening control socket
)

// A request is a message of the agent. The relay answers each with a response.
type request struct {
	Config *Config    `json:",omitempty"` // if it is empty, the relay exits once its connections have ended
	LookUp netip.Addr `json:",omitzero"`  // a stand-in address
	// Retire has the effect of an empty Config when the connection closes.
	Retire bool `json:",omitempty"`
}

type response struct {
	Build    string
	Status   Status
	Visitors []netip.Prefix
}

// Main runs a relay, and returns its exit code. Its only argument is its build.
func Main(args []string) int {
	if err := run(args); err != nil {
		fmt.Fprintln(os.Stderr, "skeind relay:", err)
		return 1
	}
	return 0
}

func run(args []string) error {
	// This also makes SO_PEERCRED name the relay instead of the agent.
	if len(args) != 1 || unix.Listen(controlFD, unix.SOMAXCONN) != nil {
		return errors.New("only the agent can start the relay")
	}
	control, err := net.FileListener(os.NewFile(controlFD, "control"))
	if err != nil {
		return err
	}
	if err := helper.CloseInherited(); err != nil {
		return err
	}
	_ = os.WriteFile("/proc/self/comm", []byte(processName), 0) // only for ps and top

	p := &process{build: args[0], server: newServer(), control: control}
	for {
		conn, err := control.Accept()
		switch {
		case err == nil:
			go p.serve(conn)
		case errors.Is(err, net.ErrClosed):
			p.server.active.Wait()
			return nil
		default:
			time.Sleep(acceptRetryDelay)
		}
	}
}

// A process answers the agent.
type process struct {
	build   string
	server  *server
	control net.Listener

	mu      sync.Mutex
	retired bool
}

// serve answers the requests on a connection.
func (p *process) serve(conn net.Conn) {
	defer conn.Close()
	retire := false
	defer func() {
		if retire {
			p.configure(&Config{})
		}
	}()

	for decoder := json.NewDecoder(conn); ; {
		var req request
		if decoder.Decode(&req) != nil {
			return
		}

		resp := response{Build: p.build}
		retire = retire || req.Retire
		if req.Config != nil {
			resp.Status = p.configure(req.Config)
			retire = req.Config.ExitWithAgent
		}
		if req.LookUp.IsValid() {
			resp.Visitors = p.server.visitors.lookUp(req.LookUp)
		}

		if json.NewEncoder(conn).Encode(resp) != nil {
			return
		}
	}
}

func (p *process) configure(cfg *Config) Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.retired {
		return Status{}
	}

	status := p.server.configure(cfg)
	if cfg.isEmpty() {
		p.retired = true
		_ = p.control.Close() // run returns
	}
	return status
}
