"""``orchestray rolling-restart``: a client of the API that stores nothing, and resumes by running again."""
