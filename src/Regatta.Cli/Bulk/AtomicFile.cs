using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Replaces a file atomically and durably: writes a temporary file in the same directory, syncs it and renames it. Disposing without
/// <see cref="Commit"/> deletes the temporary file. Devices and pipes are written directly.
/// </summary>
internal sealed class AtomicFile : IDisposable
{
    private readonly string _target;
    private readonly string? _temporary;
    private readonly FileStream _stream;

    private AtomicFile(string path)
    {
        // Fail early, rather than after all the data has been written.
        if (Directory.Exists(path))
            throw new IOException("it is a directory");
        if (OpenSpecial(path) is { } special)
        {
            (_target, _stream) = (path, special);
            return;
        }
        // Replace the target of a symbolic link, not the link.
        _target = new FileInfo(path) is { LinkTarget: not null } link
            ? link.ResolveLinkTarget(returnFinalTarget: true)!.FullName
            : Path.GetFullPath(path);
        _temporary = $"{_target}.{Environment.ProcessId}.tmp";
        // The existing file might be confidential, so only the owner can access the new file until Commit copies the old permissions to it.
        _stream = File.Exists(_target)
            ? FileModes.OpenPrivate(_temporary, FileMode.Create, FileShare.Read)
            : new FileStream(_temporary, FileMode.Create, FileAccess.Write, FileShare.Read, bufferSize: 0);
    }

    public Stream Stream => _stream;

    /// <summary>Opens a file for writing that will replace the one at the given path when it is committed.</summary>
    /// <exception cref="CommandException">The file cannot be created. The message gives the path and the reason.</exception>
    public static AtomicFile Create(string path)
    {
        try
        {
            return new AtomicFile(path);
        }
        catch (Exception e) when (UserFile.IsRefusal(path, e))
        {
            throw new CommandException(ExitCode.Failed, $"{UserFile.Name(path)} cannot be written: {UserFile.Reason(path, e)}");
        }
    }

    /// <summary>Syncs the temporary file to disk and renames it over the target.</summary>
    /// <exception cref="IOException">
    /// The file could not be made durable. The target holds either its old content or the complete new content.
    /// </exception>
    public void Commit()
    {
        if (_temporary is null)
            return;
        if (File.Exists(_target))
            FileModes.Copy(_target, _temporary);
        DurableFile.Sync(_stream.SafeFileHandle, _temporary);
        _stream.Dispose();
        FileSystem.Replace(_temporary, _target);
        DurableFile.SyncDirectory(Path.GetDirectoryName(_target)!);
    }

    public void Dispose()
    {
        _stream.Dispose();
        if (_temporary is not null)
            File.Delete(_temporary);
    }

    private static FileStream? OpenSpecial(string path)
    {
        if (!File.Exists(path))
            return null;
        FileStream stream = new(path, FileMode.Open, FileAccess.Write, FileShare.ReadWrite, bufferSize: 0);
        if (!stream.CanSeek || FileSystem.IsDevice(path))
            return stream;
        stream.Dispose();
        return null;
    }
}
