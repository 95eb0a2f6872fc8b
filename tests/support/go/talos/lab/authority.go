package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"path/filepath"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config/configloader"
)

// authority is the lab cluster's Talos CA, with which the proxy issues its certificates.
type authority struct {
	certificate *x509.Certificate
	key         any
	pool        *x509.CertPool
}

func loadAuthority(dir string) *authority {
	ca := get(configloader.NewFromFile(filepath.Join(dir, "controlplane.yaml"))).Machine().Security().IssuingCA()
	certificate, _ := pem.Decode(ca.Crt)
	key, _ := pem.Decode(ca.Key)
	a := &authority{get(x509.ParseCertificate(certificate.Bytes)), get(x509.ParsePKCS8PrivateKey(key.Bytes)), x509.NewCertPool()}
	a.pool.AddCert(a.certificate)
	return a
}

// issue completes and signs a template. Without an authority, the certificate is self-signed.
func issue(a *authority, template *x509.Certificate, usage x509.ExtKeyUsage) []tls.Certificate {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(err)
	template.SerialNumber = big.NewInt(time.Now().UnixNano())
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(365*24*time.Hour)
	template.KeyUsage, template.ExtKeyUsage = x509.KeyUsageDigitalSignature, []x509.ExtKeyUsage{usage}
	if a == nil {
		a = &authority{certificate: template, key: private}
	}
	signed := get(x509.CreateCertificate(rand.Reader, template, a.certificate, public, a.key))
	return []tls.Certificate{{Certificate: [][]byte{signed}, PrivateKey: private}}
}

// serverConfigs returns the TLS settings of a configured node, and of one in maintenance mode.
func (a *authority) serverConfigs(ip net.IP) (configured, maintenance *tls.Config) {
	server := func(signer *authority) *tls.Config {
		template := &x509.Certificate{Subject: pkix.Name{CommonName: "proxy"}, IPAddresses: []net.IP{ip}}
		return &tls.Config{Certificates: issue(signer, template, x509.ExtKeyUsageServerAuth), NextProtos: []string{"h2"}}
	}
	configured = server(a)
	configured.ClientAuth, configured.ClientCAs = tls.RequireAndVerifyClientCert, a.pool
	return configured, server(nil)
}

// clientConfig does not verify the node, which has a self-signed certificate in maintenance mode.
// A caller without roles gets no certificate.
func (a *authority) clientConfig(roles []string) *tls.Config {
	config := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}
	if roles != nil {
		config.Certificates = issue(a, &x509.Certificate{Subject: pkix.Name{Organization: roles}}, x509.ExtKeyUsageClientAuth)
	}
	return config
}

// hasSigned reports whether a node's certificate is from this CA. That is assumed for a node that
// does not respond, so that no client skips authentication.
func (a *authority) hasSigned(node string) bool {
	connection, err := tls.DialWithDialer(&net.Dialer{Timeout: 5 * time.Second}, "tcp", node, a.clientConfig([]string{"os:reader"}))
	if err != nil {
		return true
	}
	defer connection.Close() //nolint:errcheck
	return connection.ConnectionState().PeerCertificates[0].CheckSignatureFrom(a.certificate) == nil
}
