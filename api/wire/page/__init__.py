"""The JSON types for each view of the web page. `services.views` computes the states and display texts."""
