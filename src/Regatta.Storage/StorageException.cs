namespace Regatta.Storage;

/// <summary>
/// Base class of fatal storage errors: a disk operation failed, or files are damaged or cannot be used. Callers must not retry; everything
/// that depends on this storage must stop. The message names the file or directory and says what to do.
/// </summary>
public class StorageException : Exception
{
    public StorageException(string message) : base(message) { }

    public StorageException(string message, Exception cause) : base(message, cause) { }
}

/// <summary>Data on disk is damaged, missing or inconsistent. The operation that found this has left the files unchanged.</summary>
public sealed class StorageCorruptionException : StorageException
{
    public StorageCorruptionException(string message) : base(message) { }

    public StorageCorruptionException(string message, Exception cause) : base(message, cause) { }
}

/// <summary>
/// The files cannot be opened because they are in use, have another format version, or belong to another node, site or table (including a
/// deleted table of the same name).
/// </summary>
public sealed class StorageRefusedException : StorageException
{
    public StorageRefusedException(string message) : base(message) { }
}
