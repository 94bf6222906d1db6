version: "2"
linters:
  enable:
    - errorlint
    - funlen
    - govet
    - lll
    - misspell
    - revive
    - unconvert
  settings:
    funlen:
      lines: 70
      statements: -1
    lll:
      line-length: 100
formatters:
  enable:
    - gofmt
