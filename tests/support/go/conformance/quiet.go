package main

import (
	"context"
	"crypto/tls"
	stdx509 "crypto/x509"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/siderolabs/crypto/x509"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/emptypb"

	machineapi "github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/client/config"
)

// quietNode leaves etcd as a node does whose etcd has to be asked again and again: without a word
// until it is done.
type quietNode struct {
	machineapi.UnimplementedMachineServiceServer
	wait time.Duration
}

func (node quietNode) Version(context.Context, *emptypb.Empty) (*machineapi.VersionResponse, error) {
	return &machineapi.VersionResponse{Messages: []*machineapi.Version{{}}}, nil
}

func (node quietNode) EtcdLeaveCluster(ctx context.Context, _ *machineapi.EtcdLeaveClusterRequest) (*machineapi.EtcdLeaveClusterResponse, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(node.wait):
		return &machineapi.EtcdLeaveClusterResponse{Messages: []*machineapi.EtcdLeaveCluster{{}}}, nil
	}
}

// quiet serves such a node on loopback with grpc-go's defaults, as Talos does, until it is killed.
func quiet(talosconfig string, wait time.Duration) error {
	loopback := net.IPv4(127, 0, 0, 1)

	ca, err := x509.NewSelfSignedCertificateAuthority(x509.Organization("talos"))
	if err != nil {
		return err
	}

	server, err := x509.NewKeyPair(ca, x509.IPAddresses([]net.IP{loopback}),
		x509.ExtKeyUsage([]stdx509.ExtKeyUsage{stdx509.ExtKeyUsageServerAuth}))
	if err != nil {
		return err
	}

	client, err := x509.NewKeyPair(ca, x509.Organization("os:admin"),
		x509.ExtKeyUsage([]stdx509.ExtKeyUsage{stdx509.ExtKeyUsageClientAuth}))
	if err != nil {
		return err
	}

	roots := stdx509.NewCertPool()
	roots.AddCert(ca.Crt)

	listener, err := net.Listen("tcp", net.JoinHostPort(loopback.String(), "0"))
	if err != nil {
		return err
	}

	admin := config.NewConfig("quiet", []string{listener.Addr().String()}, ca.CrtPEM, x509.NewCertificateAndKeyFromKeyPair(client))

	text, err := admin.Bytes()
	if err != nil {
		return err
	}

	if err = os.WriteFile(talosconfig, text, 0o600); err != nil {
		return err
	}

	fmt.Println(listener.Addr())

	node := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{*server.Certificate},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    roots,
		MinVersion:   tls.VersionTLS13,
	})))
	machineapi.RegisterMachineServiceServer(node, quietNode{wait: wait})

	return node.Serve(listener)
}
