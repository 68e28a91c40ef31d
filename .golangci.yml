version: "2"
run:
  timeout: 15m
  build-tags: [integration, thanos]
linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - errcheck
    - errorlint
    - gosec
    - govet
    - ineffassign
    - intrange
    - misspell
    - nilerr
    - noctx
    - nolintlint
    - revive
    - staticcheck
    - unconvert
    - unparam
    - unused
    - usestdlibvars
    - wastedassign
  settings:
    depguard:
      rules:
        borrowed:
          deny:
            - pkg: github.com/pkg/errors
              desc: use the standard library to wrap errors
            - pkg: github.com/gogo/protobuf
              desc: protobuf code is generated with vtprotobuf
            - pkg: golang.org/x/exp
              desc: use the standard library equivalent
    errcheck:
      exclude-functions:
        - (io.Closer).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*os.File).Close
        - (*google.golang.org/grpc.ClientConn).Close
        - fmt.Fprintf
        - fmt.Fprintln
        - fmt.Fprint
    gosec:
      excludes:
        - G103 # each use of unsafe is justified in a comment
        - G104 # errcheck already reports unhandled errors
        - G115 # integer ranges are checked when input is decoded
        - G204 # scripts and tests start subprocesses
        - G304 # file paths come from the operator
        - G404 # math/rand is not used for security
    revive:
      rules:
        - name: exported
        - name: package-comments
        - name: var-naming
          arguments: [[], [], [{skipPackageNameChecks: true}]]
        - name: error-strings
        - name: error-naming
        - name: receiver-naming
        - name: indent-error-flow
        - name: early-return
        - name: context-as-argument
    staticcheck:
      checks: ["all", "-ST1000", "-QF1008"]
  exclusions:
    generated: strict
    presets: [std-error-handling]
    rules:
      - path: _test\.go|^ship/shiptest/
        linters: [gosec, noctx, unparam, errcheck, bodyclose]
      - path: ^ingest/ # S2 is the format in which members send each other samples
        text: "s2.Encode is deprecated"
      - path: ^scripts/testreport/ # its arguments are the command to run and the directory to write
        text: G70[23]
formatters:
  enable: [gofumpt, goimports]
  settings:
    goimports:
      local-prefixes: [github.com/muster-metrics/muster]
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
