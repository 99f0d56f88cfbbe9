using Regatta.Cli;
using Regatta.Cli.Nodes;
using Regatta.Cli.Running;
using Regatta.Server.Features.Releases.Guards;

if (FrontEnd.IsThisProgram && !FrontEnd.HasCommand(args))
    return FrontEnd.HandOver(args);
if (!FrontEnd.IsThisProgram && args is [SchemaWorker.CommandLineArgument])
    return SchemaWorker.Run();

// Listen before anything slow, such as parsing. Other commands, and `regatta dev` too, should end with their terminal.
bool isNode = args is [RunNodeCommand.LeaderCommandName or RunNodeCommand.FollowerCommandName, ..];
using SighupListener? sighup = isNode ? new() : null;
using InterruptListener interruption = InterruptListener.Listen(hasDeadline: isNode || args is ["dev", ..]);
CommandContext context = CommandContext.ForCurrentProcess() with { Sighup = sighup, Sigterm = interruption.SigtermToken };
return await CommandLine.RunAsync(args, context, interruption.Token);
