"""The parts of a connection: its socket, its session state, and the replies that it reads."""
