package main

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"io"
	"log"
	"net"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// raw passes messages on as they are.
type raw struct{}

func (raw) Name() string { return "proto" }
func (raw) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(*v.(*[]byte))}, nil
}
func (raw) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*[]byte) = data.Materialize()
	return nil
}

// proxy forwards every call to a node's Talos API with the caller's roles, so Talos authorizes it.
// See hardware for the responses that it changes.
type proxy struct {
	authority *authority
	hardware  hardware
	node      string

	mutex sync.Mutex
	// One connection for each set of roles.
	upstreams map[string]*grpc.ClientConn
}

// runProxy serves until it is killed.
//
//	lab proxy DIR [-machine DIR -registry ADDRESS] LISTEN NODE UUID
func runProxy(dir string, args []string) {
	machine := flag.String("machine", "", "the node's directory; without it, the node has no power switch and no installer")
	registry := flag.String("registry", "", "the registry that has the installers")
	must(flag.CommandLine.Parse(args))
	listen, node := flag.Arg(0), flag.Arg(1)
	host, _, err := net.SplitHostPort(listen)
	must(err)
	p := &proxy{
		authority: loadAuthority(dir),
		hardware:  hardware{uuid: flag.Arg(2), dir: *machine, registry: mirror(*registry)},
		node:      node,
	}
	configured, maintenance := p.authority.serverConfigs(net.ParseIP(host))
	choose := func(*tls.ClientHelloInfo) (*tls.Config, error) {
		if p.authority.hasSigned(node) {
			return configured, nil
		}
		return maintenance, nil
	}
	// Listen only while apid does, so that clients see a refused connection instead of a gRPC error.
	for {
		p.upstreams = map[string]*grpc.ClientConn{}
		monitor := p.upstream([]string{"os:reader"})
		for ; monitor.GetState() != connectivity.Ready; time.Sleep(250 * time.Millisecond) {
			monitor.Connect()
			monitor.ResetConnectBackoff()
		}
		server := grpc.NewServer(grpc.ForceServerCodecV2(raw{}), grpc.UnknownServiceHandler(p.forward), grpc.WaitForHandlers(true),
			grpc.MaxRecvMsgSize(32<<20), grpc.Creds(credentials.NewTLS(&tls.Config{GetConfigForClient: choose})))
		go server.Serve(get(net.Listen("tcp", listen))) //nolint:errcheck
		log.Print("apid is up")
		monitor.WaitForStateChange(context.Background(), connectivity.Ready)
		log.Print("apid is down")
		// Like apid, finish the calls in progress: the response to a configuration may be among them.
		timer := time.AfterFunc(2*time.Second, server.Stop)
		server.GracefulStop()
		timer.Stop()
		for _, connection := range p.upstreams {
			_ = connection.Close()
		}
	}
}

func (p *proxy) upstream(roles []string) *grpc.ClientConn {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	key := strings.Join(roles, ",")
	if p.upstreams[key] == nil {
		p.upstreams[key] = get(grpc.NewClient(p.node, grpc.WithTransportCredentials(credentials.NewTLS(p.authority.clientConfig(roles))),
			grpc.WithNoProxy(), grpc.WithIdleTimeout(0), grpc.WithDefaultCallOptions(grpc.ForceCodecV2(raw{}), grpc.MaxCallRecvMsgSize(32<<20))))
	}
	return p.upstreams[key]
}

// callerRoles returns the organizations in the client's certificate, which Talos reads as roles.
func callerRoles(ctx context.Context) []string {
	caller, _ := peer.FromContext(ctx)
	if certificates := caller.AuthInfo.(credentials.TLSInfo).State.PeerCertificates; len(certificates) > 0 {
		return certificates[0].Subject.Organization
	}
	return nil
}

// isLocal reports whether this node handles a call. Otherwise apid sends it to the other node's proxy.
func (p *proxy) isLocal(sent metadata.MD) bool {
	host, _, _ := net.SplitHostPort(p.node)
	targets := append(sent.Get("node"), sent.Get("nodes")...)
	return len(targets) == 0 || len(targets) == 1 && targets[0] == host
}

func (p *proxy) forward(_ any, down grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(down)
	var request []byte
	if err := down.RecvMsg(&request); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	sent, _ := metadata.FromIncomingContext(down.Context())
	local := p.isLocal(sent)
	if local {
		// With a target, apid would wrap Talos' errors in a response.
		sent.Delete("node")
		if p.hardware.replaces(method) {
			sent.Delete("nodes")
		}
	}
	ctx, cancel := context.WithCancel(metadata.NewOutgoingContext(down.Context(), sent))
	defer cancel()
	up, err := p.upstream(callerRoles(ctx)).NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	if err != nil {
		return err
	}
	if err = up.SendMsg(&request); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	go func() {
		for {
			var more []byte
			if down.RecvMsg(&more) != nil {
				_ = up.CloseSend()
				return
			}
			_ = up.SendMsg(&more)
		}
	}()
	for {
		var response []byte
		switch err = up.RecvMsg(&response); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil && local:
			if response, err = p.hardware.answer(method, request, err); err != nil {
				return err
			}
			return down.SendMsg(&response)
		case err != nil:
			return err
		case local:
			response = p.hardware.edit(method, response)
		}
		if err = down.SendMsg(&response); err != nil {
			return err
		}
	}
}
