package gramme

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"regexp"
	"strings"
	"syscall"
)

const devNodes = "http://127.0.0.1:7400,http://127.0.0.1:7410,http://127.0.0.1:7420"

func newNode(url string, tls *tls.Config) *node {
	n := &node{url: url, host: url[strings.Index(url, "://")+3:]}
	if strings.HasPrefix(url, "https:") {
		n.tls = tls.Clone()
		n.tls.ServerName, _, _ = net.SplitHostPort(n.host)
	}
	return n
}

// addresses returns the nodes as http://host:port or https://host:port. One without a scheme gets https if any other has it, or if
// the client wants TLS and no other has http.
func addresses(nodes string, wantsTLS bool) ([]string, error) {
	usual := "http"
	if strings.Contains(nodes, "https://") || (wantsTLS && !strings.Contains(nodes, "http://")) {
		usual = "https"
	}
	var urls []string
	known := map[string]bool{}
	for _, node := range strings.Split(nodes, ",") {
		node = strings.TrimRight(strings.TrimSpace(node), "/")
		if node == "" {
			continue
		}
		if !strings.Contains(node, "://") {
			node = usual + "://" + node
		}
		if why := wrongAddress(node); why != "" {
			return nil, mistake(fmt.Sprintf("%q is no node address (%s): write http://host:port or https://host:port", node, why))
		}
		if !known[node] {
			urls = append(urls, node)
		}
		known[node] = true
	}
	if len(urls) == 0 {
		return nil, mistake("no node was named: give at least one address, such as http://127.0.0.1:7400")
	}
	return urls, nil
}

var (
	notHost  = regexp.MustCompile(`[/?#@\\]|[^!-~]`)
	hostPort = regexp.MustCompile(`^(\[[0-9a-fA-F:.]+\]|[^:\[\]]*)(:[0-9]+)?$`)
)

// wrongAddress says what is wrong with an address, or nothing.
func wrongAddress(node string) string {
	scheme, at, _ := strings.Cut(node, "://")
	if scheme != "http" && scheme != "https" {
		return scheme + " is not spoken here"
	}
	if notHost.MatchString(at) {
		return "only host and port belong there"
	}
	parts := hostPort.FindStringSubmatch(at)
	if parts == nil {
		return "host or port is wrong"
	}
	if parts[1] == "" {
		return "the host is missing"
	}
	if parts[2] == "" {
		return "the port is missing"
	}
	if _, err := net.LookupPort("tcp", parts[2][1:]); err != nil {
		return "host or port is wrong"
	}
	if _, err := url.Parse(node); err != nil {
		return "host or port is wrong"
	}
	return ""
}

// isLoopback returns whether an address leads to the machine on which it is used, and to no other.
func isLoopback(at string) bool {
	host, _, err := net.SplitHostPort(at)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return host == "localhost" || (ip != nil && (ip.IsLoopback() || ip.IsUnspecified()))
}

// authorization returns the header line for a token, or nothing.
func authorization(token string) (string, error) {
	if token == "" {
		token = os.Getenv("GRAMME_TOKEN")
	}
	if file := os.Getenv("GRAMME_TOKEN_FILE"); token == "" && file != "" {
		text, err := os.ReadFile(file)
		if err != nil {
			return "", mistake(fmt.Sprintf("the token file %s cannot be read (%v): GRAMME_TOKEN_FILE names it", file, err))
		}
		token = strings.TrimSpace(string(text))
	}
	if token == "" {
		return "", nil
	}
	if !isPrintable(token) || strings.Contains(token, " ") {
		return "", mistake("the token has characters that cannot be sent: use printable ASCII without blanks")
	}
	return "Authorization: Bearer " + token + "\r\n", nil
}

// authority returns how to check the certificates of nodes.
func authority(ca string) (*tls.Config, error) {
	if ca == "" {
		known, err := x509.SystemCertPool() // now, since it takes time that a node would seem to need
		if err != nil {
			return nil, mistake(fmt.Sprintf("this machine names no authorities (%v): give one as gramme.CA, or in GRAMME_CA", err))
		}
		return &tls.Config{RootCAs: known, NextProtos: []string{"http/1.1"}}, nil
	}
	certificate, err := os.ReadFile(ca)
	known := x509.NewCertPool()
	if err == nil && !known.AppendCertsFromPEM(certificate) {
		err = errors.New("it holds no certificate")
	}
	if err != nil {
		return nil, mistake(fmt.Sprintf("%s is no authority's certificate (%v): give a PEM file such as ca.pem", ca, err))
	}
	// A node may have a certificate of a public authority too. This name asks for the one of its own authority.
	return &tls.Config{RootCAs: known, NextProtos: []string{"gramme-own-authority", "http/1.1"}}, nil
}

// cause says in plain words why a connection failed.
func cause(err error) string {
	var name *net.DNSError
	var unknown x509.UnknownAuthorityError
	var invalid x509.CertificateInvalidError
	var other x509.HostnameError
	var plain tls.RecordHeaderError
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused"
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, syscall.ETIMEDOUT):
		return "it did not answer in time"
	case errors.As(err, &name):
		return "its name is not known here"
	case errors.As(err, &unknown):
		return "its certificate is of an authority that is not known here: " +
			"give that authority's file as gramme.CA, or in GRAMME_CA"
	case errors.As(err, &invalid), errors.As(err, &other):
		return "its certificate cannot be used: " + err.Error()
	case errors.As(err, &plain):
		return "it does not take TLS at this port: write http:// in place of https://"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return "it hung up without an answer"
	}
	return err.Error()
}
