// Writes certificates into a directory as cert-manager does: with Go's library, from an intermediate CA, which is all that ca.crt has.
//
//	go run issue.go DIRECTORY
package main

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"
)

type holder struct {
	certificate *x509.Certificate
	key         *rsa.PrivateKey
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func write(name, kind string, bytes []byte) {
	must(0, os.WriteFile(filepath.Join(os.Args[1], name), pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: bytes}), 0o600))
}

func issue(name string, issuer *holder, template x509.Certificate) *holder {
	key := must(rsa.GenerateKey(rand.Reader, 2048))
	template.Subject.CommonName = name
	template.SerialNumber = must(rand.Int(rand.Reader, big.NewInt(1<<62)))
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0)
	template.BasicConstraintsValid = true
	if issuer == nil {
		issuer = &holder{&template, key}
	}
	der := must(x509.CreateCertificate(rand.Reader, &template, issuer.certificate, &key.PublicKey, issuer.key))
	write(name+".crt", "CERTIFICATE", der)
	write(name+".key", "RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(key))
	return &holder{must(x509.ParseCertificate(der)), key}
}

func node(site string) x509.Certificate {
	return x509.Certificate{
		Subject:     pkix.Name{Organization: []string{site, "acme"}},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		KeyUsage:    x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
}

func main() {
	authority := x509.Certificate{IsCA: true, KeyUsage: x509.KeyUsageCertSign}
	client := x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	root := issue("company", nil, authority)
	ca := issue("ca", root, authority)
	issue("eu", ca, node("eu"))
	issue("us", ca, node("us"))
	issue("root", ca, client)
	issue("server", ca, x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	issue("stranger", issue("other-ca", root, authority), client)
}
