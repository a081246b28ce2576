# As in the distribution: INFO, to a file. The file is in the working directory, which is the broker's folder.
Configuration:
  Appenders:
    File:
      name: File
      fileName: server.log
      PatternLayout:
        pattern: "[%d] %p %m (%c)%n"
  Loggers:
    Root:
      level: INFO
      AppenderRef:
        ref: File
