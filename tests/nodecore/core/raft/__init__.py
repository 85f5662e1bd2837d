"""The rules of Raft, each on one member. Sections and figures are those of Ongaro's dissertation."""
