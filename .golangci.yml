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
              desc: the standard library wraps errors
            - pkg: github.com/gogo/protobuf
              desc: our words are generated with vtprotobuf
            - pkg: golang.org/x/exp
              desc: the standard library has it by now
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
        - G103 # unsafe is used where a comment says why
        - G104 # errcheck judges this
        - G115 # widths are checked where bytes come in
        - G204 # scripts and tests start programs
        - G304 # paths come from the operator
        - G404 # chance that guards nothing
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
      - path: _test\.go
        linters: [gosec, noctx, unparam, errcheck, bodyclose]
formatters:
  enable: [gofumpt, goimports]
  settings:
    goimports:
      local-prefixes: [github.com/muster-metrics/muster]
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
