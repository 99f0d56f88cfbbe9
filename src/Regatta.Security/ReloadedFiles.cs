using System.IO.Hashing;
using System.Runtime.InteropServices;

namespace Regatta.Security;

/// <summary>
/// Caches a value loaded from files and reloads it when they change. Checks on access, at most once a second. If the changed files are
/// invalid, it reports that and keeps the previous value. Thread-safe.
/// </summary>
/// <typeparam name="T">The type of the loaded value; must be immutable.</typeparam>
public sealed class ReloadedFiles<T>
    where T : class
{
    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(1);

    private readonly string[] _paths;
    private readonly Func<T> _load;
    private readonly Action<T> _onReloaded;
    private readonly Action<CertificateException> _onError;
    private readonly TimeProvider _time;
    private readonly Lock _gate = new();
    private T _current;
    private ulong _contentHash;
    private ulong? _invalidContentHash;
    private long _checkedAt;

    /// <param name="files">The paths of the files to check for changes. Empty paths are ignored.</param>
    /// <param name="renewed">Called with the new value after a successful reload.</param>
    /// <param name="refused">Called with the error when a reload fails.</param>
    /// <exception cref="CertificateException">The initial load failed.</exception>
    public ReloadedFiles(string[] files, Func<T> load, Action<T> renewed, Action<CertificateException> refused, TimeProvider time)
    {
        ArgumentNullException.ThrowIfNull(load);
        ArgumentNullException.ThrowIfNull(time);
        (_paths, _load, _onReloaded, _onError, _time) = (files, load, renewed, refused, time);
        _contentHash = HashFiles();
        _current = load();
        _checkedAt = time.GetTimestamp();
    }

    /// <summary>The value loaded from the most recent valid version of the files.</summary>
    public T Current
    {
        get
        {
            lock (_gate)
            {
                if (_time.GetElapsedTime(_checkedAt) >= CheckInterval)
                {
                    _checkedAt = _time.GetTimestamp();
                    ReloadIfChanged();
                }

                return _current;
            }
        }
    }

    /// <summary>Checks the files now. Reports invalid files even if they were reported before.</summary>
    internal void Reload()
    {
        lock (_gate)
        {
            _invalidContentHash = null;
            ReloadIfChanged();
        }
    }

    private void ReloadIfChanged()
    {
        ulong hash = HashFiles();
        if (hash == _contentHash)
            return;
        try
        {
            _current = _load();
        }
        catch (CertificateException e)
        {
            // Report the error once, but retry at every check: the files might become valid, or might have been read halfway through a
            // replacement.
            if (hash != _invalidContentHash)
                _onError(e);
            _invalidContentHash = hash;
            return;
        }

        _contentHash = hash;
        _invalidContentHash = null;
        _onReloaded(_current);
    }

    // Hashes the content: modification times would miss a replaced symbolic link, which is how Kubernetes renews files.
    private ulong HashFiles()
    {
        XxHash3 hash = new();
        foreach (string file in _paths)
        {
            try
            {
                if (file.Length > 0)
                    hash.Append(MemoryMarshal.AsBytes(PemFile.ReadText(file).AsSpan()));
            }
            catch (Exception e) when (e is IOException or UnauthorizedAccessException)
            {
                // Ignore the error here. It is reported when the file is loaded.
            }

            hash.Append([0]);
        }

        return hash.GetCurrentHashAsUInt64();
    }
}
