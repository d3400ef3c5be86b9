//! The counters of a driver that has a key or a secret.

crate::counters! {
    pub const COUNTERS;
    /// 1 if the driver accepts clear text too, 2 if it requires encryption.
    MODE = 850, "Encryption mode" => "encryption_mode";
    /// Time until the driver's own key expires. The label names the key.
    KEY_VALIDITY = 851, "Encryption key validity in ns" => "encryption_key_validity_seconds";
    /// Time until the first key expires that this driver or a connected peer has.
    PEER_VALIDITY = 852, "Encryption shortest validity in ns"
        => "encryption_shortest_validity_seconds";
    /// Changes of the key file that are in force.
    RELOADS = 853, "Encryption key reloads" => "encryption_key_reloads_total";
    /// 1 while the key file is unusable, so that the driver keeps its earlier keys.
    FILE_INVALID = 854, "Encryption key file invalid" => "encryption_key_file_invalid";
    /// Completed handshakes.
    HANDSHAKES = 855, "Encryption handshakes" => "encryption_handshakes_total";
    /// Accepted datagrams of streams that the mode `require` would refuse.
    UNPROTECTED = 856, "Encryption unprotected datagrams"
        => "encryption_unprotected_datagrams_total";
    /// Refusals that peers have sent to this driver.
    REFUSED_BY_PEERS = 857, "Encryption refusals by peers" => "encryption_refused_by_peers_total";
    /// Keys that the driver knows to be revoked, from its key files and from members.
    REVOKED_KEYS = 858, "Encryption revoked keys" => "encryption_revoked_keys";
    /// Refused datagrams in clear text.
    CLEAR_TEXT = 860, "Encryption refused: clear text" => "encryption_refused_clear_text_total";
    /// Refused handshakes with another authority or secret.
    FOREIGN_KEY = 861, "Encryption refused: foreign key" => "encryption_refused_foreign_key_total";
    /// Refused handshakes and ended sessions of expired keys.
    EXPIRED = 862, "Encryption refused: expired key" => "encryption_refused_expired_total";
    /// Refused handshakes and ended sessions of revoked keys.
    REVOKED = 863, "Encryption refused: revoked key" => "encryption_refused_revoked_total";
    /// Frames of a stream that the key of the peer may not send or receive.
    ROLE = 864, "Encryption refused: role" => "encryption_refused_role_total";
    /// Datagrams of a session that the socket does not have, as after a restart.
    UNKNOWN_SESSION = 865, "Encryption refused: unknown session"
        => "encryption_refused_unknown_session_total";
    /// Datagrams that were changed or truncated.
    DAMAGED = 866, "Encryption refused: damaged" => "encryption_refused_damaged_total";
    /// Datagrams that arrived before, or too late to tell.
    REPEATED = 867, "Encryption refused: repeated" => "encryption_refused_repeated_total";
    /// Handshakes that were put off, because too many were under way.
    OVERLOAD = 868, "Encryption refused: overload" => "encryption_refused_overload_total";
}
