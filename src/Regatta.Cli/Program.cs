using Regatta.Cli;
using Regatta.Cli.Nodes;
using Regatta.Cli.Running;
using Regatta.Server.Features.Releases.Guards;

if (args is [SchemaWorker.CommandLineArgument])
    return SchemaWorker.Run();

// Listen before anything slow, such as parsing. Other commands, and `regatta dev` too, should end with their terminal.
bool isNode = args is [RunNodeCommand.LeaderCommandName or RunNodeCommand.FollowerCommandName, ..];
using SighupListener? sighup = isNode ? new() : null;
using InterruptListener interruption = InterruptListener.Listen(hasDeadline: isNode || args is ["dev", ..]);
return await CommandLine.RunAsync(args, CommandContext.ForCurrentProcess() with { Sighup = sighup }, interruption.Token);
